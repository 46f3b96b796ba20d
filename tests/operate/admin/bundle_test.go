package admin

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// unzip returns the files of a bundle by base name, joined over the nodes, with the profiles decompressed.
func unzip(t *testing.T, bundle string) map[string]string {
	archive, err := zip.OpenReader(bundle)
	harness.Check(t, err)
	defer archive.Close()
	files := map[string]string{}
	for _, f := range archive.File {
		data, err := fs.ReadFile(archive, f.Name)
		harness.Check(t, err)
		if path.Ext(f.Name) == ".pprof" {
			profile, err := gzip.NewReader(bytes.NewReader(data))
			harness.Check(t, err)
			data, err = io.ReadAll(profile)
			harness.Check(t, err)
		}
		files[path.Base(f.Name)] += string(data)
	}
	return files
}

func TestDebugBundle_HasEverythingButSecrets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		harness.Check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	digest := func(token string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(token))) }
	const root, reader = "PLANTED-root-token", "PLANTED-reader-token"
	ca, err := testca.Open(t.TempDir())
	harness.Check(t, err)
	certFile, keyFile, err := ca.Issue("PLANTED-broker", "127.0.0.1")
	harness.Check(t, err)
	key, err := os.ReadFile(keyFile)
	harness.Check(t, err)
	users := fmt.Sprintf(`{"users":[{"name":"reader","token_digests":[%q],"consume":["*"]}]}`, digest(reader))
	f := site.Start(t, site.Options{
		Args: []string{"--auth-token-digests", digest(root)}, Env: []string{"PASSWORD=PLANTED-variable"},
		Nodes: 3, Admin: harness.AdminAccess{Token: root},
		Config: site.Config{
			"admin_auth": true, "auth_file": write("users.json", users), "stall_trace": true, "slow_commit_ms": 1,
			"peer_secret_file": write("secret", "PLANTED-peer-secret"),
			"tls_cert_file":    certFile, "tls_key_file": keyFile, "tls_optional": true,
		},
	})
	r := dial(t, f.Addrs(), client.WithToken(root))
	r.createTopic("t", 1)
	p, err := r.c.NewProducer(r.ctx, "t", client.ProducerOptions{DeliveryTimeout: await.Limit})
	r.ok(err)
	await.Until(t, "a large message is a slow commit", func() error {
		_, err := p.Send(r.ctx, client.Record{Value: bytes.Repeat([]byte("PLANTED "), 1<<18)})
		r.ok(err)
		return f.Node(f.Leader()).Fetch("/debug/stall-trace", io.Discard)
	})
	bundle := func(name, token, nodes string, wantCode int) map[string]string {
		t.Helper()
		_, stderr, code := site.Run(t, token, site.Program(t, "mortarmq"), "debug", "bundle", filepath.Join(dir, name),
			"--admin", nodes, "--token-file", "/dev/stdin", "--duration", "1s", "--timeout", await.Limit.String())
		if code != wantCode {
			t.Fatalf("exit code %d, want %d: %s", code, wantCode, stderr)
		}
		return unzip(t, filepath.Join(dir, name))
	}

	down := site.Prepare(t, site.Options{}).AdminAddrs()
	files := bundle("all.zip", root, f.AdminAddrs()+","+down, 3)
	for name, want := range map[string]string{
		"manifest.json": `"unreachable"`, "health.json": `"healthy": true`, "settings.json": `"slow_commit_ms": 1,`,
		"metrics-1.txt": timedPublishes, "metrics-2.txt": timedPublishes, "stall.trace": "runtime.",
		"cpu.pprof": "cpu", "heap.pprof": "inuse_space", "mutex.pprof": "delay", "block.pprof": "delay",
		"goroutines.txt": "engine/shard", "latency.json": `"cause":`,
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %s: %.300q", name, want, files[name])
		}
	}
	r.equal("complete nodes", strings.Count(files["manifest.json"], `"ok"`), 3)
	for name, text := range files {
		for _, secret := range []string{"PLANTED", digest(root), digest(reader), strings.Split(string(key), "\n")[1]} {
			if strings.Contains(text, secret) {
				t.Errorf("%s contains %s", name, secret)
			}
		}
	}
	r.equal("files after an attempt to overwrite", len(bundle("all.zip", root, f.AdminAddrs(), 2)), len(files))

	files = bundle("reader.zip", reader, f.AdminAddrs(), 4)
	if files["metrics-1.txt"] == "" || files["settings.json"]+files["stall.trace"]+files["heap.pprof"] != "" {
		t.Errorf("a user without the admin grant must get metrics, but no debug route:\n%s", files["manifest.json"])
	}
}
