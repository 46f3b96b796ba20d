package rows

import (
	"context"
	"errors"
	"path/filepath"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/host/jvmpeer"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/profiles"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/testkit/clientapp"
)

// ClientGCPercent keeps the small heap of a load generator from making garbage collection more frequent than it is in
// an application. It applies to every Go client.
const ClientGCPercent = 400

// ErrSkipped is returned by a trial that cannot run on this machine, or with these settings.
var ErrSkipped = errors.New("skipped")

// Settings are those of a run that its trials read.
type Settings struct {
	host.Options
	// BaseSource, if set, is the source tree of the base, for the rows that run its own clients.
	BaseSource string
	// WarmupLimit bounds a broker's warm-up for one kind of load. Kafka begins with single publishes, and gets 2.5
	// times as long on three nodes, and twice as long on one node in the long run. mortard, NATS and NSQ get a sixth, and
	// RocketMQ a quarter after its first. A sixth also bounds the wait for a quiet disk before a latency turn.
	// In the rows with faults and those of work queues, a JVM gets half.
	WarmupLimit time.Duration
	// BacklogBytes is the payload of a backlog of 1 KiB messages. One of 100-byte messages has half as much,
	// and RocketMQ and remote clients get a quarter of either. In steady-deletion, retention deletes a third more.
	BacklogBytes int64
	// FlushProbe runs the independent writer during the steady rows. Its flushes raise their latency.
	FlushProbe bool
	// IdleClients, if set, replaces the 10,000 of idle-clients, and they are measured at once. It serves tests.
	IdleClients int
}

// Server is a host, and what earlier turns have left on it.
type Server struct {
	*host.Host
	// Failed is set when a trial fails. The host is then stopped after the row.
	Failed bool
	// restarted says that a node has started again since the warm-up.
	restarted bool
	// backlogs has, by row, the stored messages that all of a cluster's systems read.
	backlogs map[string]*load.Job
	// warm records the warm-up for each kind of load.
	warm map[string]Warmup
	// kit is built for the first row whose clients run in other processes.
	kit *clientapp.Kit
}

// NewServer takes a host that has just started.
func NewServer(h *host.Host) *Server {
	return &Server{Host: h, backlogs: map[string]*load.Job{}, warm: map[string]Warmup{}}
}

// JavaProducer is the client of the systems that publish through Kafka's Java producer.
type JavaProducer struct {
	*jvmpeer.Producer
	// warm records the warm-up for each codec.
	warm map[string]Warmup
}

// StartJavaProducer keeps its files in dir, and its log in out.
func StartJavaProducer(dir, out string) (*JavaProducer, error) {
	p, err := jvmpeer.StartProducer(jvmpeer.Options{Dir: dir, Log: filepath.Join(out, "java-producer.log"), HeapMiB: 512})
	if err != nil {
		return nil, err
	}
	return &JavaProducer{p, map[string]Warmup{}}, nil
}

// Entrant is one system in one row.
type Entrant struct {
	Row      *Row
	System   *systems.System
	Settings Settings
	// Length is that of a turn, and LeadIn that of the untimed load before it.
	Length, LeadIn time.Duration
	// NewName returns a name for a topic or a group that has not been used in this run.
	NewName func() string

	Server *Server
	Client load.Client
	// Java is set if the client publishes through it.
	Java   *JavaProducer
	Warmup Warmup
	// kept is a job whose topic lasts for the whole row, such as the job that reads a backlog.
	kept *load.Job
	// profiles is set during a turn that takes them.
	profiles *profiles.Set
}

// TrialFunc measures an entrant once.
type TrialFunc func(ctx context.Context, e *Entrant, s *results.Sample) error

// Prepare connects the entrant's client to its host, and warms both up.
func (e *Entrant) Prepare(ctx context.Context) error {
	dial, err := e.Row.dialer(e.Server.Host)
	if err != nil {
		return err
	}
	e.Client = e.System.Client(e.Server.Host, dial)
	if e.Java != nil {
		e.Client = e.Java.Client(e.Server.KafkaAddr, e.Client)
	}
	return e.Server.Use(ctx, e.warmUp)
}

// Turn runs the row's trial once.
func (e *Entrant) Turn(ctx context.Context, round int) (results.Sample, error) {
	s := results.Sample{Row: e.Row.Name, System: e.System.Name, Durable: e.System.Durable,
		Size: e.Row.Job.Size, Round: round, Rate: e.Row.Job.Rate}
	err := e.Server.Use(ctx, func(ctx context.Context) error { return e.Row.Trial(ctx, e, &s) })
	s.WarmupSeconds, s.Unsteady = e.Warmup.took.Seconds(), s.Unsteady || e.Warmup.unsteady
	return s, err
}

// CanProfile reports whether the entrant is a mortard whose process lasts through a turn and gets its load.
func (e *Entrant) CanProfile() bool {
	return e.Server.IsMortard() && e.Row.Job.Kind != "" && e.Row.Fault == nil
}

// Profile runs one more turn with the profilers on. They slow the broker down, so its figures are dropped.
func (e *Entrant) Profile(ctx context.Context, into *profiles.Set) error {
	profiled := *e
	profiled.profiles, profiled.Length = into, min(e.Length, 4*time.Second)
	_, err := profiled.Turn(ctx, 1)
	return err
}

// KeptTopic returns the topic that has lasted for the whole row, if there is one.
func (e *Entrant) KeptTopic() (t load.Topic, ok bool) {
	if e.kept == nil {
		return t, false
	}
	return e.kept.Topic, true
}

// loadTime is the length of a turn that is measured by time.
func (e *Entrant) loadTime() time.Duration {
	if e.profiles != nil {
		return profiles.LoadTime(e.Length)
	}
	return e.Length
}

// observe runs fn, records what it completed and what that cost, and takes the broker's profiles if they are wanted.
func (e *Entrant) observe(s *results.Sample, completed func() uint64, fn func() error) error {
	if e.profiles == nil {
		return e.Server.Measure(s, completed, fn)
	}
	return e.Server.Measure(s, completed, func() error {
		return e.profiles.Broker(e.Server.Daemons()[0], e.profileName(), e.Length, fn)
	})
}

// profileClient starts a CPU profile of the Go clients, if profiles are wanted.
func (e *Entrant) profileClient() (stop func() error, err error) {
	if e.profiles == nil {
		return func() error { return nil }, nil
	}
	return e.profiles.Client(e.profileName())
}

func (e *Entrant) profileName() string { return e.Row.Name + "-" + e.System.Name }

// withPauseProbe runs fn and, in a turn at a fixed rate, records the machine's pauses meanwhile.
func withPauseProbe(ctx context.Context, s *results.Sample, fn func() error) (err error) {
	if s.Rate == 0 {
		return fn()
	}
	s.Pauses, err = machine.WatchPauses(ctx, fn)
	return err
}
