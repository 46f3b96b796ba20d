package bench

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
)

// clientGCPercent keeps the small heap of a load generator from making garbage collection more frequent than it is in
// an application. It applies to every Go client.
const clientGCPercent = 400

// errSkipped is returned by a trial that cannot run on this machine, or with these settings.
var errSkipped = errors.New("skipped")

// Settings are those of a run that its trials read.
type Settings struct {
	Options
	// BaseSource, if set, is the source tree of the base, for the rows that run its own clients.
	BaseSource string
	// WarmupLimit bounds a broker's warm-up for one kind of load. Kafka begins with single publishes, and gets 2.5
	// times as long on three nodes, and twice as long on one node in the long run. mortard and NATS get a sixth, and
	// RocketMQ a quarter after its first. A sixth also bounds the wait for a quiet disk before a latency turn.
	// In the rows with faults, Kafka gets half.
	WarmupLimit time.Duration
	// BacklogBytes is the payload of a backlog of 1 KiB messages. One of 100-byte messages has half as much,
	// and RocketMQ and remote clients get a quarter of either. In steady-deletion, retention deletes a third more.
	BacklogBytes int64
	// FlushProbe runs the independent writer during the steady rows. Its flushes raise their latency.
	FlushProbe bool
	// IdleClients, if set, replaces the 10,000 of idle-clients, and they are measured at once. It serves tests.
	IdleClients int
}

// server is a host, and what earlier turns have left on it.
type server struct {
	*Host
	// failed is set when a trial fails. The host is then stopped after the row.
	failed bool
	// restarted says that a node has started again since the warm-up.
	restarted bool
	// backlogs has, by row, the stored messages that all of a cluster's systems read.
	backlogs map[string]*load.Job
	// warm records the warm-up for each kind of load.
	warm map[string]warmup
	// kit is built for the first row whose clients run in other processes.
	kit *clientapp.Kit
}

// newServer takes a host that has just started.
func newServer(h *Host) *server {
	return &server{Host: h, backlogs: map[string]*load.Job{}, warm: map[string]warmup{}}
}

// javaProducer is the client of the systems that publish through Kafka's Java producer.
type javaProducer struct {
	*jvmpeer.Producer
	// warm records the warm-up for each codec.
	warm map[string]warmup
}

// startJavaProducer keeps its files in dir, and its log in out.
func startJavaProducer(dir, out string) (*javaProducer, error) {
	p, err := jvmpeer.StartProducer(jvmpeer.Options{Dir: dir, Log: filepath.Join(out, "java-producer.log"), HeapMiB: 512})
	if err != nil {
		return nil, err
	}
	return &javaProducer{p, map[string]warmup{}}, nil
}

// entrant is one system in one row.
type entrant struct {
	row      *row
	system   *system
	settings Settings
	// length is that of a turn, and leadIn that of the untimed load before it.
	length, leadIn time.Duration
	// newName returns a name for a topic or a group that has not been used in this run.
	newName func() string

	host   *server
	client load.Client
	// java is set if the client publishes through it.
	java   *javaProducer
	warmup warmup
	// kept is a job whose topic lasts for the whole row, such as the job that reads a backlog.
	kept *load.Job
	// profiles is set during a turn that takes them.
	profiles *profileSet
}

// trialFunc measures an entrant once.
type trialFunc func(ctx context.Context, e *entrant, s *Sample) error

// prepare connects the entrant's client to its host, and warms both up.
func (e *entrant) prepare(ctx context.Context) error {
	dial, err := e.row.dialer(e.host.Host)
	if err != nil {
		return err
	}
	e.client = e.system.client(e.host.Host, dial)
	if e.java != nil {
		e.client = e.java.Client(e.host.kafkaAddr, e.client)
	}
	return e.host.use(ctx, e.warmUp)
}

// turn runs the row's trial once.
func (e *entrant) turn(ctx context.Context, round int) (Sample, error) {
	s := Sample{Row: e.row.name, System: e.system.name, Durable: e.system.durable,
		Size: e.row.job.Size, Round: round, Rate: e.row.job.Rate}
	err := e.host.use(ctx, func(ctx context.Context) error { return e.row.trial(ctx, e, &s) })
	s.WarmupSeconds, s.Unsteady = e.warmup.took.Seconds(), s.Unsteady || e.warmup.unsteady
	return s, err
}

// canProfile reports whether the entrant is a mortard whose process lasts through a turn and gets its load.
func (e *entrant) canProfile() bool {
	return e.host.isMortard() && e.row.job.Kind != "" && e.row.fault == nil
}

// profile runs one more turn with the profilers on. They slow the broker down, so its figures are dropped.
func (e *entrant) profile(ctx context.Context, into *profileSet) error {
	profiled := *e
	profiled.profiles, profiled.length = into, min(e.length, 4*time.Second)
	_, err := profiled.turn(ctx, 1)
	return err
}

// keptTopic returns the topic that has lasted for the whole row, if there is one.
func (e *entrant) keptTopic() (t load.Topic, ok bool) {
	if e.kept == nil {
		return t, false
	}
	return e.kept.Topic, true
}

// loadTime is the length of a turn that is measured by time.
func (e *entrant) loadTime() time.Duration {
	if e.profiles != nil {
		return profileTime(e.length)
	}
	return e.length
}

// observe runs fn, records what it completed and what that cost, and takes the broker's profiles if they are wanted.
func (e *entrant) observe(s *Sample, completed func() uint64, fn func() error) error {
	if e.profiles == nil {
		return e.host.measure(s, completed, fn)
	}
	return e.host.measure(s, completed, func() error {
		return e.profiles.broker(e.host.daemons()[0], e.profileName(), e.length, fn)
	})
}

// profileClient starts a CPU profile of the Go clients, if profiles are wanted.
func (e *entrant) profileClient() (stop func() error, err error) {
	if e.profiles == nil {
		return func() error { return nil }, nil
	}
	return e.profiles.client(e.profileName())
}

func (e *entrant) profileName() string { return e.row.name + "-" + e.system.name }

// withPauseProbe runs fn and, in a turn at a fixed rate, records the machine's pauses meanwhile.
func withPauseProbe(ctx context.Context, s *Sample, fn func() error) (err error) {
	if s.Rate == 0 {
		return fn()
	}
	s.Pauses, err = watchPauses(ctx, fn)
	return err
}
