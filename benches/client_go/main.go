// A client on client-go for benches/scalability. It reads one command from each line of its input, and prints a line
// when it has finished that command. Any failure ends it.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"log"
	random "math/rand/v2"
	"os"
	"strconv"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/scheme"
	corev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
)

const (
	namespace = "default"
	protobuf  = "application/vnd.kubernetes.protobuf"
	yaml      = "application/yaml"
	creators  = 10
)

type command struct {
	Verb      string
	Resource  string
	MediaType string
	// The objects are named object-0 and so on, and there are so many before the command.
	Objects int
	// How many objects to create, patches to send, or informers to start.
	Count int
	// Patches per second.
	Rate float64
	// In the JSON of a new object, $NAME stands for its name, and $DATA for DataBytes of random Base64.
	Object    string
	DataBytes int
}

type client struct {
	// By media type. They share a connection.
	clients   map[string]rest.Interface
	informers []watch.Interface
	// The events that the informers have yet to decode.
	events sync.WaitGroup
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func (c *client) request(method string, cmd command) *rest.Request {
	return c.clients[cmd.MediaType].Verb(method).Namespace(namespace).Resource(cmd.Resource)
}

func name(number int) string {
	return "object-" + strconv.Itoa(number)
}

func (c *client) create(cmd command) {
	var workers sync.WaitGroup
	for worker := range creators {
		workers.Go(func() {
			data := make([]byte, cmd.DataBytes/4*3)
			for number := worker; number < cmd.Count; number += creators {
				must(rand.Read(data))
				body := bytes.ReplaceAll([]byte(cmd.Object), []byte("$NAME"), []byte(name(cmd.Objects+number)))
				body = bytes.ReplaceAll(body, []byte("$DATA"), base64.StdEncoding.AppendEncode(nil, data))
				must(c.request("POST", cmd).Body(body).DoRaw(context.Background()))
			}
		})
	}
	workers.Wait()
}

// patch changes a label of random objects, without waiting for earlier patches.
func (c *client) patch(cmd command) {
	c.events.Add(cmd.Count * len(c.informers))
	var patches sync.WaitGroup
	began := time.Now()
	for number := range cmd.Count {
		time.Sleep(time.Until(began.Add(time.Duration(float64(number) / cmd.Rate * float64(time.Second)))))
		body := fmt.Appendf(nil, `{"metadata":{"labels":{"patched-at":"%d"}}}`, time.Now().UnixNano())
		request := c.request("PATCH", cmd).Name(name(random.IntN(cmd.Objects))).Body(body)
		request.SetHeader("Content-Type", string(types.StrategicMergePatchType))
		patches.Go(func() { must(request.Do(context.Background()).Get()) })
	}
	patches.Wait()
	c.events.Wait()
}

func (c *client) list(cmd command) {
	request := c.request("GET", cmd)
	// client-go only downloads YAML.
	if cmd.MediaType == yaml {
		must(request.Param("limit", strconv.Itoa(cmd.Objects)).DoRaw(context.Background()))
	} else if objects := meta.LenList(must(request.Do(context.Background()).Get())); objects != cmd.Objects {
		log.Fatalf("a list has %d of %d objects", objects, cmd.Objects)
	}
}

// stream starts a watch as an informer does, and decodes its initial events.
func (c *client) stream(cmd command) watch.Interface {
	options := metav1.ListOptions{
		Watch: true, SendInitialEvents: new(true), AllowWatchBookmarks: true,
		ResourceVersionMatch: metav1.ResourceVersionMatchNotOlderThan,
	}
	events := must(c.request("GET", cmd).VersionedParams(&options, scheme.ParameterCodec).Watch(context.Background()))
	objects := 0
	for event := range events.ResultChan() {
		if event.Type != watch.Added {
			break
		}
		objects++
	}
	if objects != cmd.Objects {
		log.Fatalf("a streamed list has %d of %d objects", objects, cmd.Objects)
	}
	return events
}

// inform replaces the informers.
func (c *client) inform(cmd command) {
	for _, events := range c.informers {
		events.Stop()
	}
	c.informers = nil
	for range cmd.Count {
		events := c.stream(cmd)
		c.informers = append(c.informers, events)
		go func() {
			for event := range events.ResultChan() {
				if event.Type == watch.Modified {
					c.events.Done()
				}
			}
		}()
	}
}

func main() {
	c := client{clients: map[string]rest.Interface{}}
	for _, mediaType := range []string{"application/json", protobuf, yaml} {
		config := rest.Config{Host: os.Args[1], BearerToken: os.Getenv("TOKEN"), QPS: -1}
		config.CAFile, config.ContentType = os.Args[2], mediaType
		c.clients[mediaType] = must(corev1.NewForConfig(&config)).RESTClient()
	}
	verbs := map[string]func(command){
		"create": c.create, "patch": c.patch, "list": c.list, "inform": c.inform,
		"stream": func(cmd command) { c.stream(cmd).Stop() },
	}

	for input := json.NewDecoder(os.Stdin); input.More(); {
		var cmd command
		if err := input.Decode(&cmd); err != nil {
			log.Fatal(err)
		}
		verbs[cmd.Verb](cmd)
		fmt.Println()
	}
}
