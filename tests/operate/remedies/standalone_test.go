package remedies

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// shell runs a script in the data directory, with mortarmq on the path.
func (b *broker) shell(script string) {
	b.t.Helper()
	programs := filepath.Dir(site.Program(b.t, "mortarmq"))
	_, stderr, code := site.Run(b.t, "", "sh", "-ec", `cd "$1"; PATH="$2:$PATH"; `+script, "sh", b.path(""), programs)
	if code != 0 {
		b.t.Fatalf("%s: exit status %d: %s", script, code, stderr)
	}
}

// follow runs the first shell block after a heading of the manual. Its new disk is ../copy.
func (b *broker) follow(page, heading string) {
	b.t.Helper()
	text, err := os.ReadFile(filepath.Join(doctest.Root(b.t), "docs", page))
	harness.Check(b.t, err)
	block := regexp.MustCompile("(?s)# " + heading + "\n.*?```sh[^\n]*\n(.*?)```").FindSubmatch(text)
	if block == nil {
		b.t.Fatalf("%s has no commands under %q", page, heading)
	}
	b.shell(strings.NewReplacer("/var/lib/mortarmq", ".", "/mnt/new/mortarmq", "../copy").Replace(string(block[1])))
}

func (b *broker) takeCopy() { b.follow("reference/deployment.md", "Copy the data directory") }

// quarantine runs the broker until it has found the damage in a topic, and returns the name of its report.
func (b *broker) quarantine(topic, dir string) string {
	b.Launch()
	b.Await(0, "open", func(ok bool, state string) bool { return ok || strings.Contains(state, "quarantine") })
	if _, _, code := b.run("", fmt.Sprintf("sub %s --exit-empty --count %d", topic, 2*filling)); code == 0 {
		b.t.Fatal("the damaged topic can be read")
	}
	report := b.glob(dir + "/quarantine-*.json")[0]
	b.Stop(0)
	return report
}

func TestStandalone_RemediesKeepFreshAndDelayedMessages(t *testing.T) {
	t.Parallel()
	original := stopped(t)
	for name, remedy := range map[string]func(*broker){
		"copy the data directory":   moveToCopy,
		"restore a backup":          restoreBackup,
		"restore a closed segment":  restoreClosedSegment,
		"restore a missing segment": restoreMissingSegment,
		"copy a damaged range":      copyDamagedRange,
		"cut a damaged end":         func(b *broker) { cutDamagedEnd(b, 0) },
		"cut an earlier segment":    func(b *broker) { cutDamagedEnd(b, 1) },
		"replace the credentials":   replaceCredentials,
		"cut the ledger":            cutLedger,
		"restore the metadata":      restoreMetadata,
		"start without the journal": func(b *broker) { b.remove("journal") },
		"mark an empty journal":     markEmptyJournal,
		"start without a shard":     startWithoutShard,
		"remove the stamps":         removeStamps,
		"separate the shards":       separateShards,
		"remove a foreign file":     removeForeignFile,
		"write the layout":          writeLayout,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := prepare(t, 1)
			b.dueAt = original.dueAt
			harness.Check(t, os.CopyFS(b.path(""), os.DirFS(original.path(""))))
			remedy(b)
			b.verify()
		})
	}
}

func moveToCopy(b *broker) {
	b.takeCopy()
	b.Nodes[0].DataDir = b.path("../copy")
}

func restoreBackup(b *broker) {
	b.Start()
	b.cli("", "backup "+b.path("../backup"))
	b.Stop(0)
	b.shell("mkdir ../old; mv ./* ../old/; mortarmq restore ../backup --data-dir .")
}

func restoreClosedSegment(b *broker) {
	segment := b.glob(ordersDir + "/*.mqs")[0]
	intact := b.read(segment)
	b.damage(segment)
	b.remove(b.quarantine("orders", ordersDir))
	b.write(segment, intact)
}

func restoreMissingSegment(b *broker) {
	segment := b.glob(ordersDir + "/*.mqs")[1]
	intact := b.read(segment)
	b.remove(segment)
	b.remove(b.quarantine("orders", ordersDir))
	b.write(segment, intact)
}

func copyDamagedRange(b *broker) {
	b.takeCopy()
	segments := b.glob(ordersDir + "/*.mqs")
	newest := segments[len(segments)-1]
	offset := b.damage(newest)
	b.remove(b.quarantine("orders", ordersDir))
	b.shell(fmt.Sprintf("dd if=../copy/%s of=%[1]s bs=1 skip=%d seek=%[2]d count=1 conv=notrunc", newest, offset))
}

// cutDamagedEnd cuts a segment that has the given number of newer ones.
func cutDamagedEnd(b *broker, newer int) {
	segments := b.glob(spareDir + "/*.mqs")
	b.damage(segments[len(segments)-1-newer])
	if newer > 0 {
		b.remove(spareDir + "/checkpoint.mqc") // as after a crash, so that the start reads every segment
	}
	b.remove("shard-1/journal")
	name := b.quarantine("spare", spareDir)
	var report struct {
		Path   string
		Offset int64
	}
	harness.Check(b.t, json.Unmarshal(b.read(name), &report))
	for _, segment := range segments[len(segments)-newer:] {
		b.remove(strings.TrimSuffix(segment, "mqs") + "mq?")
	}
	harness.Check(b.t, os.Truncate(report.Path, report.Offset))
	b.remove(name)
	b.shell("rm -f " + spareDir + "/checkpoint.mqc")
	b.Start()
	b.cli("", "pub spare again")
	if n := b.count("spare"); n == 0 || n > filling {
		b.t.Errorf("the topic has %d messages after the cut", n)
	}
}

func cutLedger(b *broker) {
	const ledger = "ledger/0/delivery.mql"
	b.damage(ledger)
	b.shell("rm -rf journal ledger/0/cursor.mqc") // as after a crash before the first checkpoint
	match := regexp.MustCompile(`offset (\d+)`).FindStringSubmatch(b.wantRefusal(ledger))
	if match == nil {
		b.t.Fatal("the refusal names no offset")
	}
	offset, err := strconv.ParseInt(match[1], 10, 64)
	harness.Check(b.t, err)
	harness.Check(b.t, os.Truncate(b.path(ledger), offset))
}

func restoreMetadata(b *broker) {
	b.takeCopy()
	for _, name := range b.glob("metadata/mmm*") {
		b.damage(name)
	}
	b.Launch()
	b.Await(0, "quarantined", func(_ bool, state string) bool { return strings.Contains(state, "quarantine") })
	b.glob("metadata/quarantine/*/report.json")
	b.Stop(0)
	b.shell("cp ../copy/metadata/mmm* metadata/")
}

func markEmptyJournal(b *broker) {
	b.remove("journal/*")
	b.wantRefusal("is empty")
	b.write("journal/lost", nil)
}

func startWithoutShard(b *broker) {
	b.remove("shard-1/*")
	b.wantRefusal("is empty")
	b.write("shard-1/lost", nil)
}

func removeStamps(b *broker) {
	b.takeCopy()
	b.Start().Stop(0)
	b.shell("rm -r shard-1; mv ../copy/shard-1 .")
	b.wantRefusal("is from start")
	b.follow("reference/recovery.md", "Accept directories that do not match")
}

func separateShards(b *broker) {
	b.shell("for d in journal ledger topics; do cp -a shard-1/$d/1 $d/; done; find . -name 'volume-*' -delete")
	b.wantRefusal("both its own data")
	b.shell("rm -r journal/1 ledger/1 topics/1/0")
}

func removeForeignFile(b *broker) {
	const foreign = "ledger/0/delivery-00000000000000099999.mql"
	b.write(foreign, b.read("ledger/0/delivery.mql"))
	b.wantRefusal("accounts for this file")
	b.remove(foreign)
}

func writeLayout(b *broker) {
	b.write("layout.json", []byte("{"))
	b.wantRefusal("layout.json is damaged")
	b.write("layout.json", []byte(`{"format":1,"journals":2}`))
}
