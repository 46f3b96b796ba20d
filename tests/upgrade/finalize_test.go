package upgrade

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// needsNewestLevel is a command that uses a feature of the newest level.
const needsNewestLevel = "topics create hashed --key-hash murmur2"

func TestFinalize_EnablesFeaturesAndEndsRollback(t *testing.T) {
	forReleases(t, belowNewestLevel(), func(t *testing.T, release *version) {
		for _, top := range []topology{threeNodes, standalone} {
			t.Run(top.name, func(t *testing.T) {
				t.Parallel()
				d := release.deploy(t, top, release)
				ds := writeDataset(d, "before")
				d.stopAll()

				d.startAll(current)
				d.awaitLevel(release.level)
				if r := d.cli(current, needsNewestLevel); r.code != 4 || !strings.Contains(r.stderr, "mortarmq cluster finalize") {
					t.Fatalf("a new feature before finalize: got %+v, want an error that names the command", r)
				}
				l := startLoad(d, release)
				for range 2 { // repeating it is harmless
					d.cli(current, "cluster finalize").output(t)
				}
				l.awaitProgress()
				l.finish()
				d.cli(current, needsNewestLevel).output(t)
				d.killAll()
				for i := range d.Nodes {
					d.wantReleaseRefused(i)
				}

				d.startAll(current)
				d.awaitLevel(feature.Newest)
				ds.verify()
			})
		}
	})
}

func TestFinalize_IsRefusedWhileANodeIsOldOrDown(t *testing.T) {
	forReleases(t, belowNewestLevel(), func(t *testing.T, release *version) {
		d := release.deploy(t, threeNodes, release)
		// An old leader finalizes its own level, and the command must not look complete.
		r := d.cli(current, "cluster finalize")
		if r.output(t) != fmt.Sprintln(release.level) || !strings.Contains(r.stderr, "upgrade every node") {
			t.Errorf("finalizing with the release as leader: %+v", r)
		}
		d.stopAll()
		d.startAll(current)
		follower := d.leaderLast()[0]
		d.Stop(follower)
		unreachable := fmt.Sprintf("node %d is unreachable", follower)
		await.True(t, "the leader misses the follower", func() bool {
			return strings.Contains(d.cli(current, "cluster features").stderr, unreachable)
		})
		d.wantFinalizeRefused(unreachable)
		d.launch(follower, release)
		d.awaitHealthy()
		d.wantFinalizeRefused(fmt.Sprintf("node %d supports only level %d", follower, release.level))

		// A refused finalize leaves rollback possible.
		d.stopAll()
		d.startAll(release)
	})
}

func TestNewData_StartsAtTheNewestLevel(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		for _, top := range []topology{threeNodes, standalone} {
			t.Run(top.name, func(t *testing.T) {
				t.Parallel()
				d := release.deploy(t, top, current)
				d.cli(current, "topics create jobs").output(t)
				d.cli(current, needsNewestLevel).output(t)
				d.awaitLevel(feature.Newest)
				d.cli(current, "pub jobs job").output(t)
				d.stopAll()
				if release.level == feature.Newest {
					d.startAll(release)
					shell{}.want(d, "sub jobs --exit-empty", "job\n")
					return
				}
				for i := range d.Nodes {
					d.wantReleaseRefused(i)
				}
			})
		}
	})
}

func TestEmptyNode_TakesItsClustersLevel(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		d := release.deploy(t, threeNodes, release)
		ds := writeDataset(d, "before")
		d.stopAll()
		d.startAll(current)
		i := d.leaderLast()[0]
		replaceWith := func(v *version) {
			d.Node(i).Kill()
			check(t, os.RemoveAll(d.Node(i).DataDir))
			d.launch(i, v)
		}
		awaitResync := func() {
			d.awaitHealthy()
			d.awaitStored(i, ds.topic, partitions*perPartition)
		}

		// Before finalizing, the release can replace a node, and opens what this version wrote as a replacement.
		replaceWith(release)
		awaitResync()
		replaceWith(current)
		awaitResync()
		d.awaitLevel(release.level)
		d.restart(i, release)
		awaitResync()
		d.restart(i, current)

		d.cli(current, "cluster finalize").output(t)
		if release.level == feature.Newest { // finalizing changed nothing, so rollback is still possible
			d.restart(i, release)
			awaitResync()
			return
		}
		replaceWith(release)
		await.Until(t, "the release is refused", func() error {
			if !strings.Contains(d.Node(d.leader()).Log()+d.Node(i).Log(), "does not support feature level") {
				return errors.New("no node has logged that the release was refused")
			}
			return nil
		})
		if healthy, state, _ := d.Node(i).Health(); healthy {
			t.Errorf("the release joined a finalized cluster: %s", state)
		}
		if _, err := os.Stat(d.Node(i).DataDir + "/journal"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the refused node has a journal (stat: %v)", err)
		}

		replaceWith(current)
		awaitResync()
		d.awaitLevel(feature.Newest)
		d.Stop(i)
		d.wantReleaseRefused(i)
	})
}

// awaitLevel waits until `cluster features` shows the level as finalized, and as persisted on every node.
func (d *deployment) awaitLevel(want feature.Level) {
	d.t.Helper()
	await.Until(d.t, "every node has the level", func() error {
		var status feature.Status
		check(d.t, json.Unmarshal([]byte(d.cli(current, "cluster features --json").output(d.t)), &status))
		persisted := 0
		for _, n := range status.Nodes {
			if feature.Level(n.Persisted) == want {
				persisted++
			}
		}
		if status.Level != want || persisted != len(d.Nodes) {
			return fmt.Errorf("got %+v, want level %d everywhere", status, want)
		}
		return nil
	})
}

func (d *deployment) wantFinalizeRefused(reason string) {
	d.t.Helper()
	if r := d.cli(current, "cluster finalize"); r.code != 4 || !strings.Contains(r.stderr, reason) {
		d.t.Fatalf("cluster finalize: got %+v, want exit code 4 and %q", r, reason)
	}
}

// wantReleaseRefused checks that the release refuses the directory of stopped node i because of its format, and leaves it untouched.
func (d *deployment) wantReleaseRefused(i int) {
	t := d.t
	t.Helper()
	before := checksums(t, d.Node(i).DataDir)
	d.launch(i, d.release)
	check(t, d.Node(i).AwaitExit(await.Limit))
	refusal := regexp.MustCompile(fmt.Sprintf(`(layout.json|replica.mmrs) is at feature level %d`, feature.Newest))
	if log := d.Node(i).Log(); !refusal.MatchString(log) {
		t.Errorf("the release did not name the newer format:\n%s", log)
	}
	compare(t, before, checksums(t, d.Node(i).DataDir), 3)
}

// checksums describes a data directory, except for the content of LOCK, which is a process id.
func checksums(t *testing.T, dir string) surface {
	s, files := surface{}, os.DirFS(dir)
	check(t, fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		s["directory listing"] += path + " "
		if err != nil || entry.IsDir() || path == "LOCK" {
			return err
		}
		content, err := fs.ReadFile(files, path)
		s[path] = fmt.Sprintf("%x", sha256.Sum256(content))
		return err
	}))
	return s
}
