package logins

import (
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/access/keycache"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/internal/testkit/testissuer"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// The broker, commands and a Go program keep running while the CA, all certificates and the token are replaced.
func TestFiles_AreReplacedWhileEverythingRuns(t *testing.T) {
	t.Parallel()
	ctx, dir, old, next := site.Context(t), t.TempDir(), testca.New(t), testca.New(t)
	authFile, tokenFile := filepath.Join(dir, "users.json"), filepath.Join(dir, "token")
	accept := func(tokens ...string) {
		var digests []string
		for _, token := range tokens {
			digests = append(digests, fmt.Sprintf(`"%x"`, sha256.Sum256([]byte(token))))
		}
		check(t, replaceFile(authFile, fmt.Appendf(nil, `{"users": [{"name": "shop", "token_digests": [%s], %s}]}`,
			strings.Join(digests, ","), allGrants)))
	}
	accept("old", "next")
	check(t, replaceFile(tokenFile, []byte("old\n")))
	f := site.Prepare(t, site.Options{Kafka: true, WebSocket: true, RocketMQ: true})
	brokerCert, brokerKey := old.Issue("broker", f.Site.Host)
	clientCAs, n := old.Copy("clients.crt"), f.Nodes[0]
	maps.Copy(n.Config, site.Config{
		"tls_cert_file": brokerCert, "tls_key_file": brokerKey, "tls_client_ca_file": clientCAs, "auth_file": authFile,
	})
	f.Start()

	cert, key := old.Issue("shop")
	c := site.Dial(t, n.ClientAddr, client.WithTokenFile(tokenFile), client.WithBackoff(time.Millisecond, time.Second),
		client.WithTLSFiles(client.TLSFiles{CA: old.File, Cert: cert, Key: key}))
	_, err := c.Declare(ctx, "jobs", client.DeclareOptions{Partitions: 1})
	check(t, err)
	_, err = c.DeclareGroup(ctx, "jobs", group, client.GroupOptions{Shared: true})
	check(t, err)
	producer, err := c.NewProducer(ctx, "jobs", client.ProducerOptions{})
	check(t, err)
	command := func(server string, args ...string) *exec.Cmd {
		return exec.CommandContext(ctx, site.Program(t, "mortarmq"), append(args,
			"--server", server, "--admin", n.AdminAddr, "--timeout", await.Limit.String(),
			"--token-file", tokenFile, "--tls-ca", old.File, "--tls-cert", cert, "--tls-key", key)...)
	}
	launch := func(args ...string) *site.Process {
		p, err := site.StartProcess(command(n.ClientAddr, args...), filepath.Join(dir, args[0]))
		check(t, err)
		p.EndWith(t)
		return p
	}
	worker := launch("sub", "jobs", "--group", group)
	bench := launch("bench", "--topic", "bench", "--rate", "20", "--duration", "1h", "--consume")
	awaitOutput := func(text string) {
		await.Until(t, "the worker prints "+text, func() error {
			if log := worker.Log(); !strings.Contains(log, text) {
				return fmt.Errorf("it printed %q: %w", log, await.Permanent(worker.Crashed()))
			}
			return nil
		})
	}
	deliver := func(value string) {
		_, err := producer.Send(ctx, client.Record{Value: []byte(value)})
		check(t, err)
		awaitOutput(value)
		awaitBench(t, f, bench)
	}
	deliver("job-1")

	usable := map[string][]byte{}
	for _, file := range []string{old.File, cert, key, tokenFile} {
		usable[file], err = os.ReadFile(file)
		check(t, err)
		check(t, os.Truncate(file, 0))
	}
	f.Stop(0) // so that the clients reconnect
	f.Restart(0)
	deliver("job-2")
	for _, flag := range []string{"--token-file", "--tls-ca", "--tls-cert"} {
		awaitOutput(`error="` + flag)
	}

	check(t, replaceFile(tokenFile, []byte("nex")))
	f.Stop(0)
	f.Restart(0)
	deliver("job-with-a-partial-token")
	awaitOutput("the broker refuses the new token")

	for file, content := range usable {
		check(t, replaceFile(file, content))
	}
	finishBackup := holdBackup(t, c, n.ClientAddr, command)

	check(t, os.Truncate(clientCAs, 100))
	remark := func(want bool) {
		f.Await(0, fmt.Sprint("reporting the file: ", want), func(ok bool, state string) bool {
			return ok && strings.Contains(state, "cannot reload") == want
		})
	}
	remark(true)
	if got := f.Metrics(0).Sum("mortarmq_tls_files_broken"); got != 1 {
		t.Errorf("%v files count as broken", got)
	}

	newBrokerCert, newBrokerKey := next.Issue("broker", f.Site.Host)
	newCert, newKey := next.Issue("shop")
	for file, with := range map[string]string{
		brokerCert: newBrokerCert, brokerKey: newBrokerKey, clientCAs: next.File,
		old.File: next.File, cert: newCert, key: newKey,
	} {
		old.Replace(file, with)
	}
	check(t, replaceFile(tokenFile, []byte("next\n")))
	for _, addr := range []string{n.ClientAddr, n.KafkaAddr, n.WebSocketAddr, n.RocketMQAddr} {
		await.Until(t, addr+" uses the new CA", func() error { return checkAccepted(addr, next.Client()) })
	}
	remark(false)
	accept("next") // this closes the clients' connections
	await.Until(t, "the old token is revoked", func() error {
		return logContains(n, "event=audit.revoked")
	})
	deliver("job-3")
	finishBackup()

	// The worker exits with an error if an ACK is unconfirmed, and job-3 may have come over the revoked connection.
	deliver("job-4")
	await.True(t, "all jobs are acknowledged", func() bool {
		return f.Metrics(0).Sum("mortarmq_group_due", `topic="jobs"`) == 0
	})
	check(t, worker.Stop(syscall.SIGTERM))
	bench.Kill()
	accept("other")
	await.True(t, "a revoked token without a successor ends the producer", func() bool {
		_, err := producer.Send(ctx, client.Record{})
		return errors.Is(err, client.ErrAuthFailed)
	})
}

func logContains(n *site.Node, text string) error {
	log, err := os.ReadFile(n.DataDir + ".log")
	if err == nil && !strings.Contains(string(log), text) {
		err = fmt.Errorf("the log lacks %q", text)
	}
	return err
}

// checkAccepted uses TLS 1.2, in which the server checks the client's certificate before the handshake ends.
func checkAccepted(addr string, config *tls.Config) error {
	config.MaxVersion = tls.VersionTLS12
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: await.Limit}, "tcp", addr, config)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

func TestIssuer_ItsTokensOutlastARestartDuringItsOutage(t *testing.T) {
	t.Parallel()
	id, dir := testissuer.New(t), t.TempDir()
	authFile, backup := filepath.Join(dir, "users.json"), filepath.Join(dir, "backup")
	check(t, replaceFile(authFile, id.AuthFile(testissuer.User("shop", allGrants))))
	f := site.Start(t, site.Options{Config: site.Config{"auth_file": authFile}})
	n := f.Nodes[0]
	await.Until(t, "the keys are stored", func() error {
		_, err := os.Stat(filepath.Join(n.DataDir, keycache.FileName))
		return err
	})
	id.KeysDown.Store(true)
	f.Stop(0)
	mortarmq := func(args ...string) {
		t.Helper()
		if _, stderr, code := site.Run(t, "", site.Program(t, "mortarmq"), args...); code != 0 {
			t.Fatalf("%s: exit code %d: %s", args[0], code, stderr)
		}
	}
	mortarmq("dump", "--check", n.DataDir)
	f.Restart(0)
	await.Until(t, "the broker reports the outage", func() error { return logContains(n, "event=access.keys_failed") })
	check(t, logContains(n, "event=access.keys_from_disk"))

	mortarmq("backup", backup, "--server", n.ClientAddr, "--token", id.Sign("shop", nil), "--timeout=3m")
	check(t, filepath.WalkDir(backup, func(path string, entry fs.DirEntry, err error) error {
		if text, _ := os.ReadFile(path); strings.Contains(string(text), id.PublicKeys().Keys[0].KeyID) {
			t.Errorf("%s has the issuer's key", path)
		}
		return err
	}))
}
