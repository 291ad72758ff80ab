// Prints the verdict of crypto/x509 on each line of the standard input: "ok", or the error.
//
// A line has four fields, separated by tabs: the Unix time, the host name (empty for a client), the trusted
// certificates, and the certificates that the peer sends. Certificates are in Base64, separated by spaces.
package main

import (
	"bufio"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"
)

func main() {
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		fields := strings.Split(lines.Text(), "\t")
		now := time.Unix(must(strconv.ParseInt(fields[0], 10, 64)), 0)
		if err := verify(now, fields[1], fields[2], fields[3]); err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println("ok")
		}
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
}

func verify(now time.Time, host, trusted, sent string) error {
	roots, err := parse(trusted)
	if err != nil {
		return err
	}
	first, others, _ := strings.Cut(sent, " ")
	leaf, err := parse(first)
	if err != nil {
		return err
	}
	// crypto/tls ends a handshake at any malformed certificate. kuorum skips it, so it only matters if the chain needs it.
	intermediates, skipped := parse(others)

	options := x509.VerifyOptions{CurrentTime: now, DNSName: host, Roots: pool(roots), Intermediates: pool(intermediates)}
	if host == "" {
		options.KeyUsages = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	}
	if _, err := leaf[0].Verify(options); err != nil {
		return errors.Join(err, skipped)
	}
	return nil
}

// parse returns the well-formed certificates, and the errors of the others.
func parse(field string) (certificates []*x509.Certificate, malformed error) {
	for _, encoded := range strings.Fields(field) {
		certificate, err := x509.ParseCertificate(must(base64.StdEncoding.DecodeString(encoded)))
		if err != nil {
			malformed = errors.Join(malformed, err)
			continue
		}
		certificates = append(certificates, certificate)
	}
	return certificates, malformed
}

func pool(certificates []*x509.Certificate) *x509.CertPool {
	pool := x509.NewCertPool()
	for _, certificate := range certificates {
		pool.AddCert(certificate)
	}
	return pool
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
