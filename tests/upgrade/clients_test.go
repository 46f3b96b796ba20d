package upgrade

import (
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
)

// A load is a running testdata/load, built with one version's Go client.
type load struct {
	t      *testing.T
	name   string
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout io.Reader
	stderr strings.Builder
}

func startLoad(d *deployment, v *version) *load {
	t := d.t
	l := &load{t: t, name: v.name, cmd: exec.CommandContext(t.Context(), v.load(t), d.Addrs(), "load-"+v.name)}
	l.cmd.Stderr = &l.stderr
	var err error
	l.stdin, err = l.cmd.StdinPipe()
	check(t, err)
	l.stdout, err = l.cmd.StdoutPipe()
	check(t, err)
	check(t, l.cmd.Start())
	t.Cleanup(func() { l.cmd.Wait() })
	l.awaitProgress()
	return l
}

// awaitProgress waits until more messages have been published, consumed and acknowledged.
func (l *load) awaitProgress() {
	l.t.Helper()
	fmt.Fprintln(l.stdin)
	if _, err := l.stdout.Read(make([]byte, 1)); err != nil {
		l.finish()
		l.t.Fatalf("the %s client's load ended early: %v", l.name, err)
	}
}

// finish stops the load and has it audit its topic.
func (l *load) finish() {
	l.t.Helper()
	l.stdin.Close()
	if err := l.cmd.Wait(); err != nil {
		l.t.Fatalf("the %s client's load failed: %v\n%s", l.name, err, &l.stderr)
	}
}

func TestClients_WorkWithTheOtherVersionsBroker(t *testing.T) {
	forReleases(t, selected(releases), func(t *testing.T, release *version) {
		for v, broker := range map[*version]*version{release: current, current: release} {
			t.Run(v.name+" Go client", func(t *testing.T) {
				t.Parallel()
				startLoad(release.deploy(t, standalone, broker), v).finish()
			})
			t.Run(v.name+" JavaScript client", func(t *testing.T) {
				t.Parallel()
				node, err := exec.LookPath("node")
				if err != nil {
					t.Skip("Node.js is not installed")
				}
				d := release.deploy(t, standalone, broker)
				d.cli(release, "topics create events --partitions 1").output(t)
				d.cli(release, "groups create web --topic events --retry 10ms").output(t)
				execute(t, nil, "", node, "--experimental-websocket", "testdata/roundtrip.mjs", v.jsClient(t),
					"ws://"+d.Nodes[0].WebSocketAddr).output(t)
				d.awaitGroup("events", "web", 3, 0)
			})
		}
	})
}

func TestClients_NewRequestsFailClearlyOnTheReleasedBroker(t *testing.T) {
	needRelease(t, oldest)
	d := oldest.deploy(t, standalone, oldest)
	d.cli(oldest, "topics create jobs").output(t)
	d.cli(oldest, "groups create workers --topic jobs").output(t)
	c := d.dial()
	if err := c.UpdateTopic(bounded(t), "jobs", []byte(`{"retention_ms":86400000}`)); !errors.Is(err, client.ErrBrokerTooOld) {
		t.Errorf("UpdateTopic: got %v, want ErrBrokerTooOld", err)
	}
	if err := c.UpdateGroup(bounded(t), "jobs", "workers", []byte(`{"lease_ms":60000}`)); !errors.Is(err, client.ErrBrokerTooOld) {
		t.Errorf("UpdateGroup: got %v, want ErrBrokerTooOld", err)
	}
}

func TestAdminClient_HasTypedSettingsButNoListsOnTheReleasedBroker(t *testing.T) {
	release := releases[1]
	needRelease(t, release)
	adm := admin.New(release.deploy(t, standalone, release).dial())
	_, err := adm.CreateTopic(bounded(t), "jobs", 1, admin.TopicSettings{Retention: new(time.Hour)})
	check(t, err)
	if _, err := adm.Topics(bounded(t)); !errors.Is(err, client.ErrBrokerTooOld) {
		t.Errorf("Topics: got %v, want ErrBrokerTooOld", err)
	}
	if _, err := adm.Groups(bounded(t), "jobs"); !errors.Is(err, client.ErrBrokerTooOld) {
		t.Errorf("Groups: got %v, want ErrBrokerTooOld", err)
	}
	settings, err := adm.TopicSettings(bounded(t), "jobs")
	check(t, err)
	if settings.Retention == nil || *settings.Retention != time.Hour {
		t.Errorf("TopicSettings: got %+v, want a retention of an hour", settings)
	}
}

func TestClients_TheReleasePreservesSettingsThatItDoesNotKnow(t *testing.T) {
	needRelease(t, oldest)
	d := oldest.deploy(t, standalone, current)
	d.cli(oldest, "topics create jobs").output(t)
	_, err := d.dial().DeclareGroup(bounded(t), "jobs", "workers", client.GroupOptions{Settings: []byte(`{"ordered":true,"handover_ms":9000}`)})
	check(t, err)
	d.cli(oldest, "groups create workers --topic jobs --ordered").output(t)
	d.cli(oldest, "groups set workers --topic jobs --max-attempts 9").output(t)
	// Declaring an existing group fails unless the settings match.
	_, err = d.dial().DeclareGroup(bounded(t), "jobs", "workers", client.GroupOptions{Settings: []byte(`{"max_attempts":9,"handover_ms":9000}`)})
	check(t, err)
}
