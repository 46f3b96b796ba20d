//go:build interop

package kafka

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/internal/testkit/testca"
	"github.com/mortarmq/mortarmq/tests/harness/site"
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
	const users = `{"users": [{"name": "mover", "scram": [%q, %q], "token_digests": [%q], "consume": ["*"]},
		{"name": "owner", "token_digests": ["%x"], "admin": ["*"]}]}`
	owner := plain.Auth{User: "owner", Pass: "the token of the owner"}
	for name, text := range map[string]string{
		"users.json": fmt.Sprintf(users, hash("hash-password"), hash("hash-password", "--mechanism", "SCRAM-SHA-256"),
			hash("hash-token"), sha256.Sum256([]byte(owner.Pass))),
		"right": password + "\n", "wrong": "wrong\n",
	} {
		check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	config := f.Nodes[0].Config
	config["tls_cert_file"], config["tls_key_file"] = ca.Issue("broker", f.Site.Host)
	config["auth_file"] = filepath.Join(dir, "users.json")
	f.Start().AwaitFeatures()
	newImportSide(t, f.KafkaAddrs(), kgo.DialTLSConfig(&tls.Config{RootCAs: ca.Pool}), kgo.SASL(owner.AsMechanism())).
		create("orders", nil)
	page := newImportPage(t, f.KafkaAddrs(), startBroker(t, nil).addr)
	for _, mechanism := range []string{"plain", "scram-sha-256", "scram-sha-512"} {
		flags := fmt.Sprintf("--once --from-tls-ca %s --from-sasl %s --from-user mover --from-password-file %s/",
			ca.File, mechanism, dir)
		page.expect(0, copyBlock, flags+"right", "orders\t1\t")
		page.expect(4, copyBlock, flags+"wrong", "Kafka refused the login")
	}
	page.expect(3, copyBlock, "--once --from-tls", "certificate")
}

// The source is a second MortarMQ.
func TestInteropImport_RefusesAnOperatorsMistakes(t *testing.T) {
	t.Parallel()
	source, mortar := newImportSide(t, startBroker(t, nil).addr), newImportSide(t, startBroker(t, nil).addr)
	page, swapped := newImportPage(t, source.addr, mortar.addr), newImportPage(t, mortar.addr, source.addr)
	const checkSides, quickly = "check that --from is Kafka and --to is MortarMQ", "--watch 10ms "
	deleteCopy := func(topic string) {
		_, err := mortar.admin.DeleteTopic(mortar.ctx, topic)
		check(t, err)
	}
	for _, topic := range []string{"grown", "purged"} {
		source.create(topic, nil)
		source.publish(source.client(), topic, "k", 5, 10)
	}

	t.Log("nothing to copy, and swapped sides")
	for _, mode := range []string{"--once", ""} {
		swapped.expect(4, copyBlock, mode, "sees no topics", checkSides)
		page.expect(4, copyBlock, mode+" --exclude '*'", "sees no topics")
	}
	page.expect(0, copyBlock, "--once")
	swapped.expect(4, "finish", quickly, "was not imported; "+checkSides)

	t.Log("the copies are changed")
	mortar.trim("purged", 5)
	page.expect(4, copyBlock, "--once", "offsets 0 to 4 of purged/0 were removed from the copy")
	page.expect(4, "finish", quickly, "were removed from the copy", checkSides+", then delete")
	deleteCopy("purged")
	_, err := mortar.admin.CreatePartitions(mortar.ctx, 1, "grown")
	check(t, err)
	page.expect(0, copyBlock, "--once", "warning: topic grown has 2 partitions in MortarMQ but 1 in Kafka")
	page.expect(1, "verify", "", "grown\t1\t-1\tpartition", "1 difference")
	page.expect(4, "finish", quickly, "topic grown has 2 partitions")
	_, err = source.admin.CreatePartitions(source.ctx, 1, "grown")
	check(t, err)

	t.Log("two switches, each with its file")
	page.expect(0, "finish", quickly+"--topic grown")
	page.expect(0, copyBlock, "--once", "warning: the import of topic grown is already finished")
	other := newImportPage(t, source.addr, mortar.addr) // it has its own directory
	other.expect(0, "finish", quickly+"--topic purged")
	for _, mode := range []string{"--once", ""} {
		page.expect(4, copyBlock, mode, "topic grown and 1 more is already finished", "revert", checkSides)
	}
	mortar.publish(mortar.client(), "purged", "new", 1, 10)
	page.expect(2, "revert", quickly, "topic purged was imported, but is not in switch.json")
	page.expect(4, "revert", quickly+"--exclude '*'", "nothing to take back", "but is not selected")
	other.expect(0, "revert", quickly+"--exclude grown", "purged\t0\t1\ttrue")
	deleteCopy("grown")
	page.expect(4, "revert", quickly+"--exclude purged", "topic grown is in switch.json, but has been deleted")
}

func TestInteropImport_VerifyGivesTheImportTimeToAddAPartition(t *testing.T) {
	t.Parallel()
	source := newImportSide(t, startBroker(t, nil).addr)
	page := newImportPage(t, source.addr, startBroker(t, nil).addr)
	source.create("grown", nil)
	page.expect(0, copyBlock, "--once")
	_, err := source.admin.CreatePartitions(source.ctx, 1, "grown")
	check(t, err)

	const timeout = 10 * time.Second
	began := time.Now()
	page.expect(1, "verify", "--timeout "+timeout.String(), "MortarMQ does not have this partition")
	if took := time.Since(began); took < timeout {
		t.Errorf("verify gave up after %v, but an import has %v", took, timeout)
	}
	page.follow()
	page.expect(0, "verify", "--timeout 2m", "no differences")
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
