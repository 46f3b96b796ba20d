package cli

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// deniedUsers lack one grant or another. The topic orders has the consumer group billing, which has a dead letter.
var deniedUsers = map[string]string{
	"nobody":    `"publish": []`,
	"elsewhere": `"publish": ["other"], "consume": ["other"], "admin": ["other"]`,
	"shop":      `"publish": ["orders"]`,
	"billing":   `"consume": ["orders"], "groups": ["billing"]`,
	"shipping":  `"consume": ["orders"], "groups": ["shipping"]`,
	"owner":     `"admin": ["orders", "$dlq.billing"]`,
	"support":   `"consume": ["$dlq.billing", "orders"], "groups": []`,
	"previewer": `"consume": ["$dlq.billing", "orders"]`,
}

// offlineCommands do not log in to a MortarMQ broker.
var offlineCommands = []string{
	"auth check", "backup verify", "chart check", "chart check-backup", "chart prepare",
	"cluster await-stop", "cluster dev", "cluster init", "context add",
	"context import", "context list", "context remove", "context use", "doctor", "dump", "hash-password", "hash-token",
	"import kafka acls", "restore", "restore switch", "users add", "users remove", "version",
}

// A denial is a command line and the users who lack its grant. In args, DIR is an empty directory, HANDLE a pending
// transaction, SIDES the flags of an import, SWITCH the file of a finished one, KAFKA the Kafka listener, BACKUP a
// backup, TOPICS a file that declares more partitions for orders, and LEASE one that changes a setting of billing.
type denial struct{ command, args, users string }

var denials = []denial{
	{"apply", "TOPICS", "elsewhere shop"},
	{"apply", "LEASE --dry-run", "billing"},
	{"apply", "LEASE", "billing"},
	{"backup", "DIR", "owner"},
	{"backup check-fence", "BACKUP", "owner"},
	{"backup unfence", "", "owner"},
	{"bench", "--messages 1", "owner"},
	{"broker accept-clock", "--yes", "owner"},
	{"broker get", "/metrics", "owner"},
	{"broker status", "", "nobody"},
	{"cancel", "orders --id a", "elsewhere billing"},
	{"cancel", "orders --id a --partition 0 --sequence 1", "elsewhere billing"},
	{"cancel", "orders --partition 0 --sequence 1", "elsewhere billing shop"},
	{"cluster features", "", "nobody"},
	{"cluster finalize", "", "owner"},
	{"cluster status", "", "nobody"},
	{"cluster status", "--wait", "nobody"},
	{"connections", "", "owner"},
	{"debug bundle", "DIR/bundle.zip --duration 1s", "owner"},
	{"dlq export", "billing", "billing owner"},
	{"dlq list", "billing", "billing elsewhere owner"},
	{"dlq redrive", "billing", "billing owner support"},
	{"dlq redrive", "billing --dry-run", "billing owner"},
	{"dlq show", "billing 1", "billing owner"},
	{"find", "orders --key k", "elsewhere shop"},
	{"groups create", "billing --topic orders", "elsewhere shipping"},
	{"groups delete", "billing --topic orders", "elsewhere billing"},
	{"groups delete", "analytics --kafka", "elsewhere shop"},
	{"groups delete", "analytics --kafka --topic orders", "elsewhere shop"},
	{"groups describe", "billing", "elsewhere shop shipping"},
	{"groups describe", "billing --topic orders", "elsewhere shop shipping"},
	{"groups describe", "analytics --kafka", "elsewhere billing"},
	{"groups list", "", "nobody"},
	{"groups list", "--topic orders", "elsewhere"},
	{"groups pause", "billing --topic orders", "billing"},
	{"groups reset", "billing --topic orders --to earliest", "elsewhere billing"},
	{"groups reset", "analytics --kafka --topic orders --to earliest", "elsewhere shop"},
	{"groups resume", "billing --topic orders", "billing"},
	{"groups delayed", "billing --topic orders", "elsewhere shop shipping"},
	{"groups retries", "billing --topic orders", "elsewhere shop shipping"},
	{"groups retry", "billing --topic orders --all", "elsewhere billing"},
	{"groups dead-letter", "billing --topic orders --partition 0 --sequence 1", "elsewhere billing"},
	{"groups running", "billing --topic orders", "elsewhere shop shipping"},
	{"groups update", "billing --topic orders --max-rate 1/s", "billing"},
	{"groups set", "billing --topic orders", "billing"},
	{"groups update", "billing --topic orders --lease 1m", "billing"},
	{"import kafka", "SIDES --once", "elsewhere"},
	{"import kafka finish", "SIDES --file DIR/switch.json", "elsewhere"},
	{"import kafka open", "--to KAFKA --topic orders", "elsewhere"},
	{"import kafka revert", "SIDES --file SWITCH", "elsewhere"},
	{"import kafka verify", "SIDES", "elsewhere"},
	{"latency", "--duration 1s", "nobody"},
	{"latency", "orders --duration 1s", "elsewhere"},
	{"leader get", "", "nobody"},
	{"leader transfer", "0", "owner"},
	{"pub", "orders v", "elsewhere billing"},
	{"pub", "orders v --id a --dedup 1m", "elsewhere billing owner"},
	{"sub", "orders --exit-empty", "elsewhere shop"},
	{"sub", "orders --last 1 --exit-empty", "elsewhere shop"},
	{"sub", "orders --group billing --exit-empty", "elsewhere shipping owner"},
	{"topics create", "new", "owner"},
	{"topics delete", "orders", "elsewhere shop"},
	{"topics describe", "orders", "elsewhere"},
	{"topics list", "", "nobody"},
	{"topics purge", "orders --yes", "elsewhere shop"},
	{"topics set", "orders", "elsewhere shop"},
	{"topics update", "orders --retention 7d", "elsewhere shop"},
	{"trace", "orders 0 1", "elsewhere shop"},
	{"trace", "orders 0 1 --group billing", "elsewhere shop shipping"},
	{"tx commit", "HANDLE", "elsewhere billing"},
	{"tx list", "", "elsewhere"},
	{"tx list", "orders", "elsewhere billing"},
	{"tx prepare", "orders v --producer-group checkout", "elsewhere billing"},
	{"tx rollback", "HANDLE", "elsewhere billing"},
}

// TestReferenceCLI keeps the reference equal to the command tree.
func TestDenied_TheTableHasEveryCommand(t *testing.T) {
	t.Parallel()
	reference, err := os.ReadFile(filepath.Join(doctest.Root(t), "docs/reference/cli.md"))
	harness.Check(t, err)
	covered := map[string]bool{}
	for _, command := range offlineCommands {
		covered[command] = true
	}
	for _, d := range denials {
		covered[d.command] = true
	}
	for _, m := range regexp.MustCompile("(?m)^[|] `mortarmq (.+?)`").FindAllStringSubmatch(string(reference), -1) {
		if !covered[m[1]] {
			t.Errorf("add %q to denials, with a user who lacks its grant, or to offlineCommands", m[1])
		}
		delete(covered, m[1])
	}
	if len(covered) > 0 {
		t.Errorf("there are no such commands: %q", slices.Sorted(maps.Keys(covered)))
	}
}

func TestDenied_EveryCommandNamesTheGrantAndFails(t *testing.T) {
	t.Parallel()
	config := newAuthFile(t, deniedUsers).config()
	config["admin_auth"] = true
	f := site.Start(t, site.Options{Kafka: true, Config: config, Admin: harness.AdminAccess{Token: "root"}})
	f.AwaitFeatures()
	d := f.Broker()
	root := func(command string) string { return strings.TrimSpace(run(t, d, 0, "", as("root", command)...)) }
	root("topics create orders --partitions 1 --index")
	root("groups create billing --topic orders --max-attempts 1")
	root("pub orders v --key k")
	root("sub orders --group billing --exit-empty --exec false")
	waitDLQ(t, d, "orders", "billing", 1)
	createKafkaGroup(t, d, "orders", "analytics")
	handle := root("tx prepare orders v --producer-group checkout --check-after 1h")
	sides, switchFile := importSides(t, d)
	topics := filepath.Join(t.TempDir(), "topics.json")
	harness.Check(t, os.WriteFile(topics, []byte(`{"topics": {"orders": {"partitions": 2}}}`), 0o600))
	lease := declarations(t, `"orders": {"groups": {"billing": {"lease": "1m"}}}`)
	backup := t.TempDir()
	root("backup " + backup)

	namesAGrant := regexp.MustCompile(`needs (an? .*(grant|pattern)|"\*" in)|that your grants cover`)
	for _, c := range denials {
		for user := range strings.FieldsSeq(c.users) {
			args := strings.NewReplacer("DIR", t.TempDir(), "HANDLE", handle, "SIDES", sides, "SWITCH", switchFile,
				"KAFKA", d.KafkaAddr, "TOPICS", topics, "LEASE", lease, "BACKUP", backup)
			line := c.command + " " + args.Replace(c.args)
			stdout, stderr, code := runAny(t, d, "", append(as(user, line), noDeadline)...)
			if code != 4 || !namesAGrant.MatchString(stderr) {
				t.Errorf("%s as %s: exit code %d, output %q, errors: %s", line, user, code, stdout, stderr)
			}
		}
	}

	wantError(t, d, 4, `user "billing" needs a "consume" grant for topic "$dlq.billing"`,
		as("billing", "dlq list billing")...)
	wantError(t, d, 4, `user "previewer" needs a "publish" grant for topic "orders"`,
		as("previewer", "dlq redrive billing --dry-run")...)
	wantError(t, d, 4, "mortarmq.redrive", as("support", "dlq redrive billing --dry-run")...)
	wantNoNote(t, d, as("root", "dlq redrive billing --dry-run")...)
	wantOutput(t, root("sub orders --exit-empty"), "v")
	empty := fixture.File(t, "empty.token", " \n")
	for _, command := range []string{"pub orders v", "broker status"} {
		wantError(t, d, 4, empty+" is empty: write the token", append(strings.Fields(command), "--token-file", empty)...)
	}
	// Lists omit what the user may not see, and a filter needs no grant of its own.
	for user, command := range map[string]string{"elsewhere": "topics list", "shop": "groups list --topic orders",
		"support": "dlq list billing --topic other"} {
		wantOutput(t, run(t, d, 0, "", as(user, command)...), "")
	}
	wantCount(t, run(t, d, 0, "", as("support", "dlq list billing")...), "\topen\n", 1)
}

func createKafkaGroup(t *testing.T, d *harness.Daemon, topic, group string) {
	url := fmt.Sprintf("http://%s/api/v1/topics/%s/kafka-groups/%s/reset", d.AdminAddr, topic, group)
	await.Until(t, "the Kafka group is created", func() error {
		body := strings.NewReader(`{"to":"earliest","create":true}`)
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, body)
		harness.Check(t, err)
		req.Header = http.Header{"Authorization": {"Bearer root"}, "Content-Type": {"application/json"}}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode != http.StatusOK {
			return errors.New(resp.Status)
		}
		return nil
	})
}

// importSides moves a topic to d from a second broker, which stands in for Kafka. It returns the flags for both sides,
// and the file of the switch.
func importSides(t *testing.T, d *harness.Daemon) (flags, switchFile string) {
	f := site.Start(t, site.Options{Kafka: true})
	f.AwaitFeatures()
	run(t, f.Broker(), 0, "", "topics", "create", "moved", "--partitions", "1")
	flags = "--from " + f.KafkaAddrs() + " --to " + d.KafkaAddr
	switchFile = filepath.Join(t.TempDir(), "switch.json")
	run(t, d, 0, "", as("root", "import kafka finish --watch 0s --file "+switchFile+" "+flags)...)
	return flags, switchFile
}
