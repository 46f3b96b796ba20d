package upgrade

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
)

const (
	stalledDiskBytes = 256 << 20
	// A leader resigns after 500 ms of a stall, so the power fails before, during or after that.
	maxStallBeforeCut = time.Second
	soakPowerCuts     = 24
)

var firstPowerCut = flag.Uint64("powercut.first", 2, "the first seed of TestSoakPowerCut")

// A stalledPart is the part of a data directory that is on the stalling disk. The other files keep every write, so they
// get as far ahead of a journal as the broker lets them. Paths are relative to the data directory.
type stalledPart struct {
	dir string
	// keptSegments match the segments whose removal depends on a round that this part never gets.
	keptSegments []string
}

var allSegments = []string{"topics/*/*/*.mqs", "shard-1/topics/*/*/*.mqs"}

// stalledParts are taken in turn. The first journal has the metadata, which decides every removal. The second has the
// messages that replace its segments of the compacted topic, whose id is 2.
var stalledParts = []stalledPart{
	{"journal", allSegments},
	{"shard-1/journal", []string{"shard-1/topics/2/*/*.mqs"}},
	{".", allSegments},
}

// damageEvent matches what a node logs if its files do not fit together.
var damageEvent = regexp.MustCompile(`.*event=(replica\.(suspect|repair_started|data_set_aside|diverged)|` +
	`storage\.(\w*quarantined|\w+_snapshot_\w+|log_covered_by_snapshot|messages_lost|journal_rounds_kept)).*`)

// unfinishedWrite matches what dump says of a segment whose writeback was cut short.
var unfinishedWrite = regexp.MustCompile(`\.mqs\t\d+\tdamage\treason="the file (is empty|ends inside a record):`)

func TestPowerCut_InALeadersStallLeavesFilesThatBothVersionsOpen(t *testing.T) { runPowerCuts(t, 0, 2) }

func TestSoakPowerCut_AtManyMomentsOfAStall(t *testing.T) {
	testsize.Soak(t)
	runPowerCuts(t, *firstPowerCut, soakPowerCuts)
}

func runPowerCuts(t *testing.T, first, count uint64) {
	if err := sickdisk.Supported(); err != nil {
		t.Skip(err)
	}
	forReleases(t, []*version{newest}, func(t *testing.T, release *version) {
		for seed := first; seed < first+count; seed++ {
			t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
				t.Parallel()
				p := newPowerCut(t, release, seed)
				work := newStallWorkload(p.deployment)
				p.moveToDisk()
				segments := p.segmentsToKeep()
				p.cutDuring(work)
				p.wantSaved(segments)
				p.wantOnlyUnfinishedWrites()
				for _, v := range []*version{current, release} {
					p.rejoin(v)
					work.verify()
					p.wantNoRepair()
					p.killAll()
				}
			})
		}
	})
}

// A powerCut is a cluster whose leader, node 0, loses power while its disk stalls.
type powerCut struct {
	*deployment
	random *rand.Rand
	disk   *sickdisk.Disk
	part   stalledPart
	// saved has the files of all nodes after the cut.
	saved string
}

func newPowerCut(t *testing.T, release *version, seed uint64) *powerCut {
	disk, err := sickdisk.New(stalledDiskBytes)
	check(t, err)
	t.Cleanup(func() { check(t, disk.Close()) })
	p := &powerCut{
		deployment: release.prepare(t, threeNodes), random: rand.New(rand.NewPCG(seed, 0)), disk: disk,
		part: stalledParts[seed%uint64(len(stalledParts))], saved: t.TempDir(),
	}
	t.Cleanup(func() { check(t, disk.Heal()) }) // before the fixture waits for the brokers to exit
	for _, n := range p.Nodes {
		n.Config["segment_max_bytes"] = 64 << 10 // a purge and a compaction pass delete segments
	}
	p.startAll(release) // which sets a feature level that both versions open
	p.AwaitFeatures()
	p.stopAll()
	p.startAll(current)
	return p
}

// moveToDisk restarts the cluster with node 0 as its leader, and a part of that node's data on the disk.
func (p *powerCut) moveToDisk() {
	t, disk := p.t, p.disk
	p.stopAll()
	check(t, os.CopyFS(disk.Dir(), os.DirFS(p.link())))
	check(t, os.RemoveAll(p.link()))
	check(t, os.Symlink(disk.Dir(), p.link()))
	dir, err := os.Open(disk.Dir())
	check(t, err)
	check(t, errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close()))
	p.startAll(current)
	p.lead(0)
}

// link returns the path in node 0's data that leads to the disk.
func (p *powerCut) link() string { return filepath.Join(p.Nodes[0].DataDir, p.part.dir) }

func (p *powerCut) savedDir(node int) string { return filepath.Join(p.saved, fmt.Sprint(node)) }

// cutDuring stalls the disk under the workload, cuts the power, kills the other nodes, and saves everyone's files.
func (p *powerCut) cutDuring(work *stallWorkload) {
	t := p.t
	ctx, stop := context.WithCancel(t.Context())
	defer work.running.Wait()
	defer stop()
	time.Sleep(compactionAge) // so that a pass begins as soon as compaction is turned on
	p.lead(0)
	work.startTraffic(ctx)
	check(t, p.disk.Hang())
	await.True(t, "the disk holds a request", func() bool {
		stats, err := p.disk.Stats()
		check(t, err)
		return stats.Held > 0
	})
	before, published := work.progress(), work.published.Load()
	work.startRemovals(ctx, p.random)
	stall := time.Duration(p.random.Int64N(int64(maxStallBeforeCut)))
	time.Sleep(stall)
	// The first may have been written before the stall.
	await.True(t, "publishes are confirmed in the stall", func() bool { return work.published.Load() > published+1 })

	// The process may be unable to exit until the disk works again, but it starts no further write.
	check(t, p.Node(0).Signal(unix.SIGKILL))
	t.Logf("%q stalled for %v, from %s to %s", p.part.dir, stall, before, work.progress())
	stop()
	survived := filepath.Join(t.TempDir(), "survived")
	check(t, p.disk.CopyAfterPowerCut(survived))
	check(t, p.disk.Heal())
	check(t, p.Node(0).AwaitExit(await.Limit))
	p.killAll()
	check(t, os.Remove(p.link()))
	check(t, os.Rename(survived, p.link()))
	for i, n := range p.Nodes {
		check(t, os.Rename(n.DataDir, p.savedDir(i)))
	}
}

func (p *powerCut) segmentsToKeep() (segments []string) {
	for _, pattern := range p.part.keptSegments {
		found, err := fs.Glob(os.DirFS(p.Nodes[0].DataDir), pattern)
		if len(found) == 0 {
			p.t.Fatalf("no segment matches %s: %v", pattern, err)
		}
		segments = append(segments, found...)
	}
	return segments
}

// wantSaved checks that node 0 still had the segments at the cut. Rejoining would hide an early removal, because the
// node then gets the round that ordered it.
func (p *powerCut) wantSaved(segments []string) {
	for _, segment := range segments {
		if _, err := os.Stat(filepath.Join(p.savedDir(0), segment)); err != nil {
			p.t.Errorf("%s was removed ahead of the journal: %v", segment, err)
		}
	}
}

// wantOnlyUnfinishedWrites checks node 0's files with dump, which cannot tell whether the journal has the rest of a
// segment. That shows when the node rejoins without a repair, and has every message.
func (p *powerCut) wantOnlyUnfinishedWrites() {
	r := execute(p.t, nil, "", current.mortarmq, "dump", "--check", p.savedDir(0))
	findings := strings.Count(r.stdout, "\n")
	if findings == 0 || len(unfinishedWrite.FindAllString(r.stdout, -1)) < findings {
		r.output(p.t)
	}
}

// rejoin starts the cluster from the saved files, with version v on node 0. That node then leads, so that reads show
// what it has.
func (p *powerCut) rejoin(v *version) {
	p.t.Logf("node 0 rejoins as %s", v.name)
	for i, n := range p.Nodes {
		check(p.t, os.RemoveAll(n.DataDir))
		check(p.t, os.CopyFS(n.DataDir, os.DirFS(p.savedDir(i))))
	}
	p.launch(1, current)
	p.launch(2, current)
	p.launch(0, v)
	p.awaitHealthy()
	p.wantNoRepair()
	p.lead(0)
}

func (p *powerCut) wantNoRepair() {
	p.t.Helper()
	for i := range p.Nodes {
		if line := damageEvent.FindString(p.wholeLog(i)); line != "" {
			p.t.Fatalf("node %d found damage: %s", i, line)
		}
	}
}
