"""The .deb in a clean Debian with systemd: clusters from the units and the sample settings, and the commands of docs/standalone.md."""
import os, re, shutil, subprocess, tempfile, unittest
from pathlib import Path
from support import KUORUM, ROOT, run, steps, until

# Docker mounts the container's own control groups read-only.
BOOT = "for m in $(findmnt -Rlno TARGET /sys/fs/cgroup); do mount -o remount,rw,bind $m; done; exec /lib/systemd/systemd"
SET_UP = """
cd /etc/kuorum
kuorum pki init --dir pki --member store-1=10.0.1.1 --member store-2=10.0.1.2 --member store-3=10.0.1.3
cp /usr/share/kuorum/apiserver.yaml .
for n in 1 2 3; do
    ip address add 10.0.1.$n dev lo
    sed "/^initial-cluster/!{s/store-1/store-$n/; s/10.0.1.1/10.0.1.$n/}" /usr/share/kuorum/storage-store-1.yaml >storage-store-$n.yaml
done
"""
# The package of release 0.1.0, around today's binary: one user, and units that do not wait for readiness.
INSTALL_OLD_LAYOUT = r"""
dpkg-deb --raw-extract /dist/*.deb /tmp/old
cd /tmp/old
rm -r usr/lib/kuorum usr/lib/sysusers.d DEBIAN/md5sums DEBIAN/postrm
sed -i '/^ExecStartPre=/d; s/^Type=.*/Type=exec/; s/^User=.*/User=kuorum/' usr/lib/systemd/system/*
printf '#!/bin/sh\nuseradd --system --user-group --home-dir /var/lib/kuorum kuorum; systemctl daemon-reload\n' >DEBIAN/postinst
dpkg-deb -Znone --build . /tmp/old.deb
dpkg --install /tmp/old.deb
"""
# Settings and keys that only the user kuorum could reach.
CUSTOMIZE = """
cd /etc/kuorum
mkdir -m 700 /srv/keys
mv pki/store/store-3.key /srv/keys/peer.pem
sed -i 's|/etc/kuorum/pki/store/store-3.key|"/srv/keys/peer.pem"|' storage-store-3.yaml
echo '# client-key: /etc/kuorum/pki/admin.key' >>apiserver.yaml
chmod 600 *.yaml
chown -R kuorum . /srv/keys
"""
# `set-access` and the sample settings of deploy/package at 6d34c101.
RELEASE_0_7 = ROOT / "tests/fixtures/0.7-package.tar.gz"
# Keys and secrets in each place that the manual of 0.7.0 allows, as root has copied them there.
PLACES_OF_0_7 = r"""
cd /etc/kuorum
umask 077
kuorum pki init --dir pki --member solo
kuorum pki front-end shop --dir pki --etcd-prefix /registry
mkdir /srv/keys pki/own /etc/systemd/system/kuorum-apiserver.service.d
mv pki/store/store-3.key /srv/keys/peer.pem
sed -i 's|/etc/kuorum/pki/store/store-3.key|/srv/keys/peer.pem|' storage-store-3.yaml
cp pki/apiserver.crt pki/own/serving.crt; cp pki/apiserver.key pki/own/serving.pem
printf '%s\n' 'secure-port: 6444' "tls-cert-file: $PWD/pki/own/serving.crt" "tls-private-key-file: $PWD/pki/own/serving.pem" >standalone-solo.yaml
printf '%s\n' '[Service]' "Environment=KUORUM_STORAGE_CERTFILE=$PWD/pki/store/front-end-shop.crt" \
    "Environment=KUORUM_STORAGE_KEYFILE=$PWD/pki/store/front-end-shop.key" >/etc/systemd/system/kuorum-apiserver.service.d/keys.conf
systemctl daemon-reload

cp pki/admin.crt pki/own/webhook.crt; cp pki/admin.key pki/own/webhook.key
install -o kuorum -m 0600 /dev/stdin webhook.yaml <<END
{current-context: a, contexts: [{name: a, context: {cluster: a, user: a}}], clusters: [{name: a, cluster: {server: "https://127.0.0.1:1"}}],
 users: [{name: a, user: {client-certificate: $PWD/pki/own/webhook.crt, client-key: $PWD/pki/own/webhook.key}}]}
END
kuorum encryption init /tmp/encryption.yaml; install -o kuorum -m 0600 /tmp/encryption.yaml .
printf '%s\n' "authentication-token-webhook-config-file: $PWD/webhook.yaml" "encryption-provider-config: $PWD/encryption.yaml" >>apiserver.yaml
install -m 0644 /usr/share/kuorum/backup.yaml .
"""
FRONT_END_KEYS = ["apiserver-kubelet-client.key", "apiserver.key", "front-end.key", "front-proxy-client.key", "sa.key"]
MEMBERS = "kuorum-storage@store-{1,2,3}"
CURL = "cd /etc/kuorum/pki; curl -sSf -m 20 --cacert ca.crt --cert admin.crt --key admin.key https://127.0.0.1:6443"
CTL = "cd /etc/kuorum/pki/store; kuorum ctl --cacert ca.crt --cert operator.crt --key operator.key --endpoints https://10.0.1.1:2379"


class Machine:
    """A root shell on a machine of docs/standalone.md, with the package installed and the page's variables set."""

    def __init__(self, container, network, name):
        self.container, self.name = container, name
        run("docker", "network", "disconnect", "none", container)
        run("docker", "network", "connect", network, container)
        self.address = run("docker", "inspect", "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", container)
        self.variables = f"NAME={name} ADDRESS={self.address} API_HOST=api.test"
        self.exports = []
        self.run("dpkg --install /dist/*.deb; echo $ADDRESS $API_HOST >>/etc/hosts")

    def run(self, *lines):
        script = "\n".join([self.variables, *self.exports, *lines])
        self.exports += re.findall(r"(?m)^export .*", "\n".join(lines))
        return run("docker", "exec", self.container, "bash", "-euc", script)

    def wait_for(self, command):
        until(command, lambda: self.run(f"if {{ {command}; }} &>/dev/null; then echo passed; fi"), seconds=120)


class Package(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        out = tempfile.TemporaryDirectory()
        cls.addClassCleanup(out.cleanup)
        cls.dist = Path(out.name)
        print(run(ROOT / "deploy/package/build", KUORUM, cls.dist))
        run(ROOT / "deploy/docker/make-base-images", "--for-package")

    def setUp(self):
        self.container = self.boot()
        self.shell = ["docker", "exec", self.container, "bash", "-ec"]

    def boot(self):
        container = run("docker", "run", "--detach", "--network=none", "--cgroupns=private", "--cap-add=SYS_ADMIN", "--cap-add=NET_ADMIN",
                        "--security-opt=apparmor=unconfined", "--tmpfs=/run", "--env=container=docker", f"--volume={self.dist}:/dist:ro",
                        "kuorum-test-systemd:bookworm", "sh", "-c", BOOT).split()[0]
        self.addCleanup(run, "docker", "rm", "--force", container)
        self.addCleanup(lambda: print(run("docker", "exec", container, "journalctl", "--lines=30")))
        until("systemd", lambda: run("docker", "exec", container, "sh", "-c", "systemctl is-active basic.target || true") == "active")
        return container

    def inside(self, script):
        return run(*self.shell, script)

    def wait_for(self, script):
        until(script, lambda: subprocess.run([*self.shell, script], capture_output=True).returncode == 0)

    def show(self, units, name):
        return self.inside(f"systemctl show --value --property={name} {units}")

    def keys_of(self, user):
        """The names of the private keys that a user can read."""
        return sorted(self.inside(f"""for key in $(grep -rl 'PRIVATE KEY' /etc/kuorum /srv); do
            if runuser -u {user} -- test -r $key; then basename $key; fi; done""").split())

    def restart_members_in_turn(self):
        """Each is back in the quorum when its restart returns, so the next one may stop."""
        for n in 1, 2, 3:
            self.inside(f"systemctl restart kuorum-storage@store-{n}")
            self.assertEqual(self.show(f"kuorum-storage@store-{n}", "StatusText"), "serving")
            self.inside(f"{CURL}/api/v1/namespaces/kept --retry 5")

    def test_a_cluster_from_the_units(self):
        inside, wait_for = self.inside, self.wait_for
        self.assertIn("/bin/kuorum\n", run("tar", "-tf", next(self.dist.glob("*.tar.gz"))))
        inside("cd /dist; sha256sum --check SHA256SUMS; dpkg --install *.deb")
        inside("zgrep -q advertise /usr/share/man/man1/kuorum-storage.1.gz; . /usr/share/bash-completion/completions/kuorum; complete -p kuorum")
        inside(SET_UP)

        # The first member does not wait for the others. The front-end does, beyond its start timeout.
        inside("systemctl enable --now kuorum-storage@store-1")
        self.assertIn("no quorum", self.show("kuorum-storage@store-1", "StatusText"))
        self.assertEqual(self.show("kuorum-storage@store-1 kuorum-apiserver", "TimeoutStartUSec").split(), ["infinity"] * 2)
        inside(r"""mkdir /etc/systemd/system/kuorum-apiserver.service.d
            printf '[Service]\nExecStartPre=\nTimeoutStartSec=4\n' >/etc/systemd/system/kuorum-apiserver.service.d/short.conf
            systemctl enable kuorum-apiserver kuorum-storage@store-{2,3}  # reloads, which would discard the extension
            timeout 5 systemctl start kuorum-apiserver || true""")
        self.assertEqual(self.show("kuorum-apiserver", "ActiveState"), "activating")
        inside("systemctl start kuorum-storage@store-{2,3}; systemctl start kuorum-apiserver")
        inside(f"{CURL}/readyz")
        inside(CURL + """/api/v1/namespaces --json '{"metadata": {"name": "kept"}}'""")
        wait_for(f"{CTL} hashkv --cluster")
        self.assertEqual(inside("stat -c %U:%a /var/lib/kuorum/*").split(), ["kuorum-storage:700"] * 3)

        inside("cp /usr/share/kuorum/backup.yaml /etc/kuorum; systemctl enable --now kuorum-backup")
        wait_for("kuorum ctl backup verify /var/lib/kuorum-backup")
        self.assertEqual(inside("stat -Lc %a /var/lib/kuorum-backup").strip(), "700")

        short_lived = "umask 077; kuorum pki rotate --dir /etc/kuorum/pki --days 1"
        renewal = "systemctl start kuorum-renew.timer kuorum-renew; kuorum pki list --dir /etc/kuorum/pki | grep ' apiserver.crt .* 364 '"
        for change in "true", short_lived, renewal:
            inside(change)
            self.assertEqual(self.keys_of("kuorum"), FRONT_END_KEYS)
            self.assertEqual(self.keys_of("kuorum-storage"), ["store-1.key", "store-2.key", "store-3.key"])
            self.assertEqual(self.keys_of("kuorum-backup"), ["backup.key"])
        wait_for("journalctl --unit=kuorum-apiserver --grep='certificate reloaded.*/apiserver.crt'")

        inside(f"kill -KILL $(systemctl show --value --property=MainPID {MEMBERS})")
        wait_for(f"{CURL}/api/v1/namespaces/kept")
        self.assertEqual(self.show("kuorum-apiserver", "NRestarts"), "0")

        # A start without a quorum, and a member whose peers run but reject it.
        inside(f"systemctl stop {MEMBERS}; systemctl start kuorum-storage@store-1")
        self.assertIn("no quorum", self.show("kuorum-storage@store-1", "StatusText"))
        inside("systemctl start kuorum-storage@store-2")
        self.assertEqual(self.show("kuorum-storage@store-2", "StatusText"), "serving")
        inside("""cd /etc/kuorum; sed -i '/^peer-trusted-ca-file/s|store/ca.crt|ca.crt|' storage-store-3.yaml
            timeout 5 systemctl start kuorum-storage@store-3 || true""")
        self.assertEqual(self.show("kuorum-storage@store-3", "ActiveState"), "activating")

        inside("dpkg --purge kuorum; test -e /var/lib/kuorum/store-1/MEMBER")
        self.assertEqual(inside("systemctl list-units --no-legend --state=running,activating,failed 'kuorum*'"), "")

    def test_members_that_have_had_data_found_a_cluster_only_on_request(self) -> None:
        inside = self.inside
        for script in "dpkg --install /dist/*.deb", SET_UP:
            inside(script)
        # A restart before the cluster exists records nothing.
        inside(f"systemctl start kuorum-storage@store-1; systemctl restart {MEMBERS}")
        self.wait_for(f"{CTL} hashkv --cluster")

        inside(f"systemctl stop {MEMBERS}; rm -r /var/lib/kuorum/*; systemctl start --no-block {MEMBERS}")
        self.wait_for("journalctl --grep='no member has data, and --initial-cluster-state is existing'")
        self.assertEqual(inside("find /var/lib/kuorum -name MEMBER"), "")

        inside(f"systemctl stop {MEMBERS}; rm /etc/kuorum/started-store-{{1,2,3}}.env; systemctl start {MEMBERS}")
        self.wait_for(f"{CTL} hashkv --cluster")

    def test_removal_leaves_data_keys_and_users_but_no_links(self):
        inside = self.inside
        inside("dpkg --install /dist/*.deb; zgrep -q '^kuorum (' /usr/share/doc/kuorum/changelog.gz")
        inside("cd /; md5sum --quiet --check /var/lib/dpkg/info/kuorum.md5sums")
        inside(SET_UP)
        inside(f"systemctl enable {MEMBERS} kuorum-apiserver.{{service,socket}} kuorum-renew.timer; systemctl mask kuorum-backup")
        inside("systemctl start kuorum-storage@store-1")
        links, users = "find /etc/systemd/system -name 'kuorum*'", "id kuorum kuorum-backup kuorum-storage"
        before = inside(f"{links}; {users}")
        inside("dpkg --install /dist/*.deb")
        self.assertEqual(inside(f"{links}; {users}"), before)
        for action in "remove", "purge":
            inside(f"dpkg --{action} kuorum; ls /var/lib/kuorum/store-1/FORMAT /etc/kuorum/pki/ca.key; {users}")
            self.assertEqual(inside(links), "/etc/systemd/system/kuorum-backup.service")

    def test_restarts_of_the_front_end_fail_no_request(self) -> None:
        inside = self.inside
        for script in "dpkg --install /dist/*.deb", SET_UP, f"systemctl start {MEMBERS} kuorum-apiserver":
            inside(script)

        def replace(verb: str, path: str) -> None:
            before = self.show("kuorum-apiserver", "MainPID")
            inside(f"systemctl {verb} kuorum-apiserver & while [ -d /proc/$! ]; do {CURL}{path}; done; wait $!")
            inside(f"test ! -d /proc/{before}; {CURL}/readyz")
            self.assertEqual(self.show("kuorum-apiserver", "NRestarts"), "0")

        for _ in range(2):
            replace("reload", "/readyz")
        # With invalid settings, the old process stays.
        serving = self.show("kuorum-apiserver", "MainPID")
        inside("echo 'no-such-flag: 1' >>/etc/kuorum/apiserver.yaml; ! systemctl reload kuorum-apiserver")
        inside(f"sed -i /no-such-flag/d /etc/kuorum/apiserver.yaml; {CURL}/readyz")
        self.assertEqual(self.show("kuorum-apiserver", "MainPID"), serving)

        inside(f"systemctl stop kuorum-apiserver; systemctl start kuorum-apiserver.socket; {CURL}/livez")
        replace("restart", "/livez")

    def test_an_upgrade_from_one_user(self):
        inside = self.inside
        for script in INSTALL_OLD_LAYOUT, SET_UP, CUSTOMIZE, f"systemctl enable --now {MEMBERS} kuorum-apiserver":
            inside(script)
        self.wait_for(f"{CURL}/readyz")
        inside(CURL + """/api/v1/namespaces --json '{"metadata": {"name": "kept"}}'""")
        self.assertIn("store-1.key", self.keys_of("kuorum"))
        processes = self.show(f"{MEMBERS} kuorum-apiserver", "MainPID")

        inside("dpkg --install /dist/*.deb")
        self.assertEqual(self.show(f"{MEMBERS} kuorum-apiserver", "MainPID"), processes, "an upgrade restarts nothing")
        self.assertEqual(self.keys_of("kuorum"), FRONT_END_KEYS)
        self.assertEqual(self.keys_of("kuorum-storage"), ["peer.pem", "store-1.key", "store-2.key"])

        self.restart_members_in_turn()
        inside(f"systemctl restart kuorum-apiserver; {CURL}/api/v1/namespaces/kept")
        self.assertEqual(inside("find /var/lib/kuorum -mindepth 1 ! -user kuorum-storage"), "")
        self.assertEqual(self.show(MEMBERS, "User").split(), ["kuorum-storage"] * 3)

    def test_the_files_of_0_7_get_the_same_owners_and_start(self):
        inside = self.inside
        inside("dpkg --install /dist/*.deb")
        examples = {f"examples/{name}.yaml": f"/usr/share/kuorum/{name}.yaml" for name in ("apiserver", "storage-store-1", "backup")}
        for source, target in {**examples, "set-access": "/tmp/set-access-0.7"}.items():
            text = run("tar", "-xOzf", RELEASE_0_7, source)
            run("docker", "exec", "--interactive", self.container, "tee", target, input=text + "\n")
        for script in SET_UP, PLACES_OF_0_7, "tar -cPf /tmp/as-copied.tar /etc/kuorum /srv":
            inside(script)

        owners = "find /etc/kuorum /srv ! -name 'started-*' -printf '%p %u:%g %m\\n' | sort"
        of_0_7 = inside(f"bash /tmp/set-access-0.7; {owners}")
        self.assertEqual(inside(f"/usr/lib/kuorum/set-access; {owners}"), of_0_7, "an upgrade")
        inside("tar -xPf /tmp/as-copied.tar")
        self.assertNotEqual(inside(owners), of_0_7)
        self.assertEqual(inside(f"/usr/lib/kuorum/set-access; {owners}"), of_0_7, "a new machine")

        inside(f"systemctl start --no-block {MEMBERS} kuorum-apiserver kuorum-standalone@solo kuorum-backup")
        self.wait_for(f"{CURL}/readyz && {CURL.replace('6443', '6444')}/readyz && kuorum ctl backup verify /var/lib/kuorum-backup")
        self.assertEqual(self.keys_of("kuorum-storage"), ["peer.pem", "store-1.key", "store-2.key"])

        # A mistake in the settings takes no key from the running server.
        self.assertIn("unknown key", inside("echo 'no-such-flag: 1' >>/etc/kuorum/apiserver.yaml; /usr/lib/kuorum/set-access"))
        self.assertEqual(inside(owners), of_0_7)

        # A secret is closed to the members, and a key that is only mentioned stays with root.
        inside("""cd /etc/kuorum; sed -i /no-such-flag/d apiserver.yaml; install -m 0644 /dev/null tokens.csv
            printf '%s\\n' "token-auth-file: $PWD/tokens.csv" "oidc-client-id: $PWD/pki/ca.key" >>apiserver.yaml; /usr/lib/kuorum/set-access""")
        self.assertEqual(inside("cd /etc/kuorum; stat -c %U:%G:%a tokens.csv pki/ca.key").split(), ["kuorum:root:640", "root:root:600"])

    def test_a_standalone_server_is_restored_and_grows(self):
        network = run("docker", "network", "create", "--internal", f"kuorum-test-{self.container[:12]}")
        self.addClassCleanup(run, "docker", "network", "rm", network)
        run("docker", "cp", "--follow-link", shutil.which(os.environ["KUBECTL"]), f"{self.container}:/usr/bin/kubectl")
        first = Machine(self.container, network, "store-1")
        first.run(*steps("Set-up"), *steps("Controllers"), *steps("Webhooks"))
        first.wait_for("kubectl --kubeconfig my-operator.kubeconfig create configmap kept")
        self.back_up_and_restore(first)
        self.assertEqual(self.keys_of("kuorum"), [*FRONT_END_KEYS, "store-1.key"])
        self.assertEqual(self.keys_of("kuorum-backup"), ["backup.key"])
        self.grow(first, [Machine(self.boot(), network, f"store-{n}") for n in (2, 3)])
        first.run("dpkg --purge kuorum; test -e /var/lib/kuorum/store-1/MEMBER")
        self.assertEqual(first.run("systemctl list-units --no-legend --state=running,activating,failed 'kuorum*'"), "")

    def back_up_and_restore(self, machine):
        machine.run(*steps("Backup"))
        machine.wait_for("kuorum ctl backup verify /var/lib/kuorum-backup")
        revision = machine.run("kubectl create configmap after-the-base -o jsonpath={.metadata.resourceVersion}")
        machine.wait_for(f"kuorum ctl snapshot restore /var/lib/kuorum-backup --revision {revision} --data-dir /tmp/drill")
        read = "kubectl get configmap kept after-the-base -o jsonpath={..uid}"
        uids = machine.run(read)
        # Without its data, the server must not serve an empty cluster.
        machine.run("systemctl stop kuorum-standalone@$NAME; rm -r /var/lib/kuorum/$NAME; ! systemctl start kuorum-standalone@$NAME")
        machine.wait_for("journalctl --unit=kuorum-standalone@$NAME --grep='delete /etc/kuorum/started-store-1.env'")
        machine.run(*steps("Restore"))
        self.assertEqual(machine.run(read), uids)

    def grow(self, first, others):
        add, join, check = steps("Growing to three members")
        read = "get configmap kept after-the-base -o json"
        objects = first.run(f"kubectl {read}")
        first.run("kubectl get --raw '/api/v1/namespaces/default/configmaps?watch' &>/tmp/events &")
        first.wait_for("grep kept /tmp/events")
        for new in others:
            members = re.search(r"--initial-cluster=(\S+)", first.run(new.variables, add))[1]
            run("sh", "-c", f"docker cp {first.container}:/{new.name}.tar - | docker cp - {new.container}:/")
            new.run(f"INITIAL_CLUSTER={members}", join)
            until("the promotion", lambda: "true" not in first.run(check).split())
            first.run(f"kubectl create configmap with-{new.name}")
            first.wait_for(f"grep with-{new.name} /tmp/events")

        first.run("systemctl stop kuorum-standalone@$NAME")
        self.assertEqual(self.show("kuorum-standalone@store-1", "Result"), "success")
        for other in others:
            kubectl = f"kubectl --server https://{other.address}:6443 --tls-server-name $API_HOST"
            first.wait_for(f"{kubectl} label --overwrite namespace default by={other.name}")
            self.assertEqual(first.run(f"{kubectl} {read}"), objects)
        first.run("systemctl start kuorum-standalone@$NAME; kubectl get --raw /readyz")
        first.wait_for("kuorum ctl hashkv --cluster")


if __name__ == "__main__":
    unittest.main()
