package main

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// workspace is an empty working directory in which a test runs commands.
type workspace struct{ *testing.T }

func newWorkspace(t *testing.T) workspace {
	isolateContexts(t)
	t.Chdir(t.TempDir())
	return workspace{t}
}

func (w workspace) ok(line string) string {
	w.Helper()
	r := mortarmq(w.T, "", strings.Fields(line)...)
	if r.code != exit.OK {
		w.Errorf("%s: exit code %d: %s", line, r.code, r.stderr)
	}
	return strings.TrimSpace(r.stdout)
}

func (w workspace) refused(line, want string) {
	w.Helper()
	if r := mortarmq(w.T, "", strings.Fields(line)...); r.code != exit.Usage || !strings.Contains(r.stderr, want) {
		w.Errorf("%s: exit code %d, want %d with %q: %s", line, r.code, exit.Usage, want, r.stderr)
	}
}

func (w workspace) read(name string) string {
	w.Helper()
	text, err := os.ReadFile(name)
	harness.Check(w, err)
	return string(text)
}

// verified returns a host's certificate, which must match its key and be valid for the names.
func (w workspace) verified(host string, names ...string) *x509.Certificate {
	w.Helper()
	pair, err := tls.LoadX509KeyPair("prod/"+host+"/node.crt", "prod/"+host+"/node.key")
	harness.Check(w, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(w.read("prod/ca.crt")))
	for _, name := range append(names, host, "127.0.0.1") {
		for _, usage := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
			_, err := pair.Leaf.Verify(
				x509.VerifyOptions{Roots: roots, DNSName: name, KeyUsages: []x509.ExtKeyUsage{usage}})
			harness.Check(w, err)
		}
	}
	return pair.Leaf
}

func TestClusterInit_RefusesBadInputBeforeItWrites(t *testing.T) {
	w := newWorkspace(t)
	for flags, want := range map[string]string{
		"--hosts a,b":                     "must name 3 hosts",
		"--hosts a,b,A.":                  "names a twice",
		"--hosts a,,c":                    "an empty element",
		"--hosts a,b,c:7188":              "without a scheme or port",
		"--hosts a,b,../c":                `has "../c"`,
		"--hosts a,b,0.0.0.0":             `has "0.0.0.0"`,
		"--hosts a,b,10.0.0.256":          `has "10.0.0.256"`,
		"--hosts a,b,c --name x/y":        "--name",
		"--hosts a,b,c --data-dir data":   "absolute",
		"--hosts a,b,c --valid-for 9999d": "--valid-for",
		"--renew":                         "ca.key",
		"--renew --hosts=":                "--hosts is empty",
		"--renew --add":                   "only certificates",
		"--add --hosts a,b,c":             "needs --name",
		"--add --hosts a,b,c --name two":  "ca.key",
		"--add --hosts a,b,c --name ../x": "--name",
		"--renew --kafka":                 "only certificates",
	} {
		w.refused("cluster init --out prod "+flags, want)
	}
	if left, _ := os.ReadDir("."); len(left) > 0 {
		t.Errorf("refused commands left %v", left)
	}
}

func TestClusterInit_ServesWebSocketUnlessTurnedOff(t *testing.T) {
	w := newWorkspace(t)
	w.ok("cluster init --out on --hosts a,b,c")
	w.ok("cluster init --out off --hosts a,b,c --websocket=false")
	for dir, want := range map[string]string{"on": `"listen_ws": ":7192"`, "off": `"listen_ws": "off"`} {
		if config := w.read(dir + "/a/mortard.json"); !strings.Contains(config, want) {
			t.Errorf("%s lacks %s:\n%s", dir, want, config)
		}
	}
}

func TestClusterInit_RenewalKeepsNamesKeysAndSecrets(t *testing.T) {
	w := newWorkspace(t)
	w.ok("cluster init --out prod --hosts A.example,192.0.2.1,[2001:db8::1] --extra-names lb.example --valid-for 1d")
	secrets := map[string]string{}
	for _, name := range []string{"ca.key", "admin.token", "prometheus.token", "users.json",
		"a.example/node.key", "a.example/peer.secret"} {
		secrets[name] = w.read("prod/" + name)
		if info, _ := os.Stat("prod/" + name); info.Mode() != 0o600 {
			t.Errorf("%s has mode %v", name, info.Mode())
		}
	}
	w.refused("cluster init --out prod --hosts a,b,c", "not empty")
	harness.Check(t, os.Remove("prod/192.0.2.1/node.key"))
	w.ok("cluster init --out prod --renew --extra-names new.example")
	for _, host := range []string{"a.example", "192.0.2.1", "2001:db8::1"} {
		if cert := w.verified(host, "lb.example", "new.example"); time.Until(cert.NotAfter) < 364*24*time.Hour {
			t.Errorf("the certificate of %s expires %v", host, cert.NotAfter)
		}
	}
	w.ok("cluster init --out prod --renew --hosts moved.example")
	w.verified("moved.example")
	for name, text := range secrets {
		if w.read("prod/"+name) != text {
			t.Errorf("%s has changed", name)
		}
	}
}

func TestClusterInit_AFurtherClusterSharesTheCAAndUsers(t *testing.T) {
	w := newWorkspace(t)
	w.ok("cluster init --out prod --hosts a,b,c")
	users := w.read("prod/users.json")
	w.refused("cluster init --out prod --add --name two --hosts d,e,c", "prod/c exists")
	w.refused("cluster init --out prod --add --name prod --hosts d,e,f", "the first cluster's name")
	w.ok("cluster init --out prod --add --name two --hosts d,e,f --valid-for 1d")
	w.refused("cluster init --out prod --add --name two --hosts g,h,i", "two.contexts.json exists")
	w.verified("d")
	if w.read("prod/users.json") != users || w.read("prod/d/ca.crt") != w.read("prod/ca.crt") {
		t.Error("the clusters do not share the users and the CA")
	}
	if secret := w.read("prod/d/peer.secret"); secret == w.read("prod/a/peer.secret") ||
		secret != w.read("prod/f/peer.secret") {
		t.Error("each cluster must have one peer secret of its own")
	}
	w.ok("context import prod/two.contexts.json --use")
	if got := w.ok("context list"); !strings.HasPrefix(got, "two\ttrue\td:7188,") {
		t.Errorf("contexts: %q", got)
	}
	w.ok("cluster init --out prod --renew")
	if cert := w.verified("f"); time.Until(cert.NotAfter) < 364*24*time.Hour {
		t.Errorf("after a renewal, the certificate expires %v", cert.NotAfter)
	}
	harness.Check(t, os.Remove("prod/users.json"))
	w.refused("cluster init --out prod --add --name three --hosts g,h,i", "users.json")
}

func TestContextImport_FindsFilesBesideTheImportedOne(t *testing.T) {
	w := newWorkspace(t)
	w.ok("cluster init --out prod --hosts a,b,c")
	harness.Check(t, os.Rename("prod", "moved"))
	w.ok("context import moved/contexts.json --use")
	token, _ := filepath.Abs("moved/admin.token")
	if got := w.ok("context list"); !strings.HasPrefix(got, "prod\ttrue\ta:7188,") || !strings.HasSuffix(got, token) {
		t.Errorf("contexts: %q", got)
	}
	w.refused("context import moved/contexts.json", "--replace")
	w.refused("context import moved/users.json", "expected a contexts.json")
	w.refused("context import prod/contexts.json", "no such file")
	harness.Check(t, os.Remove(token))
	w.refused("context import moved/contexts.json --replace", "admin.token")
}

func TestUsers_ChangeOnlyTheNamedUser(t *testing.T) {
	w := newWorkspace(t)
	const first = `
	{ "name": "first", "description": "a, ] \"users\"", "token_digests": [] } ,`
	const original = `{ "users" : [` + first + `
	{"name": "second",
	 "token_digests": []}
]}`
	harness.Check(t, os.WriteFile("real.json", []byte(original), 0o640))
	harness.Check(t, os.Symlink("real.json", "users.json"))
	_ = os.Chown("real.json", 12345, 12346) // only root can
	var before, after syscall.Stat_t
	harness.Check(t, syscall.Stat("real.json", &before))

	token := w.ok("users add shop --file users.json --publish orders.*,audit --admin audit")
	rules, err := access.Load("real.json")
	harness.Check(t, err)
	if u := rules.Users[2]; u.TokenDigests[0] != sha256.Sum256([]byte(token)) ||
		len(u.Publish) != 2 || len(u.Admin) != 1 || len(u.Consume) != 0 {
		t.Errorf("added %+v", u)
	}
	for args, want := range map[string]string{
		"add shop --monitor":          "already has",
		"add x":                       "needs a grant",
		"add x/y --monitor":           "invalid user name",
		"add x --publish orders.>":    "the only wildcard",
		"add x --consume a --groups=": "--groups is empty",
		"remove Shop":                 "has no user",
	} {
		w.refused("users "+args+" --file users.json", want)
	}
	for _, step := range [][2]string{
		{"shop", original}, {"first", strings.Replace(original, first, "", 1)}, {"second", "{ \"users\" : [\n]}"},
	} {
		w.ok("users remove --file users.json " + step[0])
		if w.read("real.json") != step[1] {
			t.Errorf("without %s:\n%s\nwant:\n%s", step[0], w.read("real.json"), step[1])
		}
	}
	harness.Check(t, syscall.Stat("real.json", &after))
	if after.Uid != before.Uid || after.Gid != before.Gid || after.Mode != before.Mode {
		t.Errorf("owner and mode went from %+v to %+v", before, after)
	}
	harness.Check(t, os.WriteFile("real.json", []byte(original[:40]), 0o640))
	w.refused("users add x --monitor --file users.json", "invalid JSON")
}

func TestUsers_ConcurrentEditsAreAllKept(t *testing.T) {
	w := newWorkspace(t)
	var edits sync.WaitGroup
	for i := range 8 {
		edits.Go(func() { w.ok(fmt.Sprintf("users add user%d --monitor --file new.json", i)) })
	}
	edits.Wait()
	if listed := w.ok("auth check new.json"); strings.Count(listed, "\t1\t") != 8 {
		t.Errorf("want 8 users:\n%s", listed)
	}
}
