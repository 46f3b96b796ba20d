//go:build interop

package upgrade

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A fleet is standalone replica groups with their etcd and controller.
type fleet struct {
	t          *testing.T
	groups     []*deployment
	etcd       string
	controller *site.Process
	published  int
}

func TestInteropSpreadTopics_SurviveUpgradeRollbackAndFinalize(t *testing.T) {
	forReleases(t, supported, func(t *testing.T, release *version) {
		f := startFleet(t, release, standalone, standalone)
		f.ctl(release, `topics create orders --partitions 4 --settings {"retention_ms":2592000000}`)
		first := f.groups[0]
		first.cli(release, "groups create billing --topic orders --ordered --max-attempts 7").output(t)
		first.cli(release, "groups create idle --topic orders").output(t)
		f.publish(release)
		described := f.describe(release)

		// Each version finds the messages that the one before it left, and nothing else.
		verify := func(cli *version) {
			t.Helper()
			f.awaitStatus(cli)
			compare(t, described, f.describe(cli), 30)
			f.wantMessages(cli, "billing", f.published-fleetBatch)
			f.publish(cli)
		}
		f.install(current)
		verify(current)
		f.install(release)
		verify(release)
		f.install(current)
		for _, g := range f.groups { // a level per group, so the groups differ for a while
			g.cli(current, "cluster finalize").output(t)
			verify(release)
		}
		verify(current)

		// The release's tools still change the topic, in every share.
		first.cli(release, "topics update orders --retention 40d").output(t)
		first.cli(release, "groups update billing --topic orders --max-attempts 9").output(t)
		added := release.deploy(t, standalone, current)
		f.ctl(release, "groups add g2 --server "+added.Addrs())
		f.ctl(release, "topics extend orders g2")
		for _, g := range append(f.groups, added) {
			await.Until(t, "the settings have spread", func() error {
				stats := strings.ReplaceAll(g.get("/stats?topic=orders"), " ", "")
				if !strings.Contains(stats, `"retention_ms":3456000000`) || !strings.Contains(stats, `"max_attempts":9`) {
					return fmt.Errorf("a share lacks the new settings: %s", stats)
				}
				return nil
			})
		}
		f.wantMessages(current, "idle", 0)
		f.ctl(release, "topics delete orders")
	})
}

func startFleet(t *testing.T, release *version, groups ...topology) *fleet {
	etcd := site.NewEtcd(t.TempDir(), "etcd")
	check(t, etcd.Launch())
	f := &fleet{t: t, etcd: etcd.URL}
	f.own(etcd.Process)
	f.startController(release)
	for i, top := range groups {
		f.groups = append(f.groups, release.deploy(t, top, release))
		f.ctl(release, fmt.Sprintf("groups add g%d --server %s", i, f.groups[i].Addrs()))
	}
	return f
}

// own ends a process with the test.
func (f *fleet) own(p *site.Process) {
	f.t.Cleanup(func() {
		p.Kill()
		check(f.t, p.Crashed())
		if f.t.Failed() {
			f.t.Log(p.Tail())
		}
	})
}

// install restarts the brokers and then the controller as version v.
func (f *fleet) install(v *version) {
	for _, g := range f.groups {
		g.restart(0, v)
	}
	f.stopController()
	f.startController(v)
}

func (f *fleet) stopController() {
	f.controller.Dismiss()
	f.controller.Signal(syscall.SIGTERM)
	await.Equal(f.t, "the controller has stopped running", false, f.controller.Running)
	if state := f.controller.Cmd.ProcessState; !state.Success() {
		f.t.Fatalf("the controller ended with %v", state)
	}
}

func (f *fleet) startController(v *version) {
	cmd := exec.Command(v.mortarctl(f.t), "run", "--etcd", f.etcd)
	p, err := site.StartProcess(cmd, f.t.TempDir()+"/controller.log")
	check(f.t, err)
	f.own(p)
	f.controller = p
}

func (f *fleet) tryCtl(v *version, command string) result {
	return execute(f.t, nil, "", v.mortarctl(f.t), strings.Fields("--timeout=90s --etcd="+f.etcd+" "+command)...)
}

func (f *fleet) ctl(v *version, command string) string {
	f.t.Helper()
	return f.tryCtl(v, command).output(f.t)
}

// awaitStatus waits until v's `mortarctl status` reports no problem.
func (f *fleet) awaitStatus(v *version) {
	f.t.Helper()
	await.Until(f.t, "the replica groups are in order", func() error {
		if r := f.tryCtl(v, "status"); r.code != 0 {
			return fmt.Errorf("mortarctl status: %+v", r)
		}
		return nil
	})
}

// describe records the registry and the settings, as v's tools show them.
func (f *fleet) describe(v *version) surface {
	s := surface{}
	for _, command := range []string{"groups list", "topics list"} {
		s.addOutput("mortarctl "+command, f.ctl(v, command), nil)
		s.addOutput("mortarctl --json "+command, f.ctl(v, "--json "+command), nil)
	}
	settings := f.groups[0].cli(v, "--json groups describe billing --topic orders --settings").output(f.t)
	s.addOutput("group settings", settings, nil)
	return s
}

// fleetBatch is how many messages publish sends. Their keys reach every partition.
const fleetBatch = 40

func (f *fleet) publish(v *version) {
	var lines strings.Builder
	for range fleetBatch {
		fmt.Fprintf(&lines, "%[1]d:%04[1]d\n", f.published)
		f.published++
	}
	f.groups[0].cli(v, "pub orders --key-separator : < "+lines.String()).output(f.t)
}

// wantMessages checks that a consumer group gets exactly the messages from number first on.
func (f *fleet) wantMessages(v *version, group string, first int) {
	f.t.Helper()
	var want []string
	for n := first; n < f.published; n++ {
		want = append(want, fmt.Sprintf("%04d", n))
	}
	got := strings.Fields(f.groups[1].cli(v, "sub orders --exit-empty --group "+group).output(f.t))
	slices.Sort(got)
	if !slices.Equal(got, want) {
		f.t.Fatalf("group %s got %v, want %v", group, got, want)
	}
}
