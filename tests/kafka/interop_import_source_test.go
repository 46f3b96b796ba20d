//go:build interop

package kafka

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/internal/testca"
	"github.com/mortarmq/mortarmq/tests/internal/site"
)

func TestInteropImport_LogsInToTheSource(t *testing.T) {
	t.Parallel()
	dir, ca, f := t.TempDir(), testca.New(t), site.Prepare(t, site.Options{Kafka: true})
	const password = "a long password for the test"
	hash := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), site.Program(t, "mortarmq"), args...)
		cmd.Stdin = strings.NewReader(password + "\n")
		return strings.TrimSpace(output(t, cmd))
	}
	const users = `{"users": [{"name": "mover", "scram": [%q, %q], "token_digests": [%q], "consume": ["*"]}]}`
	for name, text := range map[string]string{
		"users.json": fmt.Sprintf(users, hash("hash-password"), hash("hash-password", "--mechanism", "SCRAM-SHA-256"),
			hash("hash-token")),
		"right": password + "\n", "wrong": "wrong\n",
	} {
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	config := f.Nodes[0].Config
	config["tls_cert_file"], config["tls_key_file"] = ca.Issue("broker", f.Site.Host)
	config["auth_file"] = filepath.Join(dir, "users.json")
	f.Start().AwaitFeatures()
	page := newImportPage(t, f.KafkaAddrs(), startBroker(t, nil).addr)
	for _, mechanism := range []string{"plain", "scram-sha-256", "scram-sha-512"} {
		flags := fmt.Sprintf("--once --from-tls-ca %s --from-sasl %s --from-user mover --from-password-file %s/",
			ca.File, mechanism, dir)
		page.expect(0, copyBlock, flags+"right")
		page.expect(4, copyBlock, flags+"wrong", "Kafka refused the login")
	}
	page.expect(3, copyBlock, "--once --from-tls --timeout 2s", "certificate")
}

// It compares importing with publishing the same messages, from one MortarMQ to another.
func TestSoakImport_RateAndMemory(t *testing.T) {
	source, mortar := newImportSide(t, startBroker(t, nil).addr), newImportSide(t, startBroker(t, nil).addr)
	page, value := newImportPage(t, source.addr, mortar.addr), bytes.Repeat([]byte("x"), 1024)
	producer := newClient(t, source.addr, kgo.ProducerBatchCompression(kgo.NoCompression()))
	for _, mib := range []int{256, 1024} {
		topic := fmt.Sprint("size", mib)
		_, err := source.admin.CreateTopic(source.ctx, 4, 1, nil, topic)
		check(t, err)
		began := time.Now()
		for range mib << 10 {
			producer.Produce(source.ctx, &kgo.Record{Topic: topic, Value: value}, nil)
		}
		check(t, producer.Flush(source.ctx))
		published := time.Since(began)
		cmd := page.command(copyBlock, "--once --topic "+topic)
		began = time.Now()
		if out := output(t, cmd); !strings.Contains(out, fmt.Sprintf("\t%d\t", mib<<10)) {
			t.Fatalf("not all messages were copied: %s", out)
		}
		imported, peakMiB := time.Since(began), cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss>>10
		t.Logf("%d MiB: published in %v, imported in %v with %d MiB of memory", mib, published, imported, peakMiB)
		if imported > 2*published || peakMiB > 200 {
			t.Error("the import must reach half of the publish rate, within 200 MiB")
		}
	}
}
