package rows

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

const (
	// A warm-up compares its last quarter, and at least steadyWindows windows, with as many windows before them.
	steadyWindows = 3
	// It ends once the speed has risen by at most restedRise and memory by at most steadyGrowth. If its time runs out
	// first, a rise of up to steadyRise counts as noise.
	restedRise   = 1.05
	steadyRise   = 1.1
	steadyGrowth = 1.02
	// A JVM is still compiling if that takes more than compileShare of the time.
	compileShare = 0.05
)

// Warmup is the outcome of warming a broker up.
type Warmup struct {
	took time.Duration
	// unsteady says that the time ran out while the broker was still getting faster.
	unsteady bool
}

// String is the outcome in the log.
func (w Warmup) String() string {
	if w.unsteady {
		return fmt.Sprintf("not steady after %.0f s", w.took.Seconds())
	}
	return fmt.Sprintf("ready after %.0f s", w.took.Seconds())
}

// window is one short run of a warm-up.
type window struct {
	// speed is the rate, or the inverse of the median latency.
	speed float64
	rss   float64
	// compiling is the CPU time of just-in-time compilers per unit of time.
	compiling float64
}

// judge reports whether the speed has stopped rising, and whether memory and compilers have also come to rest.
func judge(windows []window) (steady, rested bool) {
	if len(windows) < 2*steadyWindows {
		return false, false
	}
	n := max(steadyWindows, len(windows)/4)
	last, before := windows[len(windows)-n:], windows[len(windows)-2*n:][:n]
	median := func(windows []window, of func(window) float64) float64 {
		var values []float64
		for _, w := range windows {
			values = append(values, of(w))
		}
		return results.SpreadOf(values).Median
	}
	speed, rss := func(w window) float64 { return w.speed }, func(w window) float64 { return w.rss }
	rise := median(last, speed) / median(before, speed)
	return rise <= steadyRise, rise <= restedRise && median(last, rss) <= steadyGrowth*median(before, rss) &&
		median(last, func(w window) float64 { return w.compiling }) <= compileShare
}

// warmUp loads the broker until it is steady, unless that has been done. A JVM gets each kind of load, and again with
// TLS and with each codec. mortard gets publishes, once, which bring its memory and its journal to their full size.
func (e *Entrant) warmUp(ctx context.Context) error {
	warming, limit := *e, e.Settings.WarmupLimit
	switch {
	case e.Row.Job.Kind == "" || e.Server.Runs(host.FloorProgram):
		return nil // the row starts brokers of its own, or nothing needs it
	case e.Row.links.IsShaped(): // the links set the speed
		return nil
	case e.Server.Runs(host.ModelProgram): // full speed would only fill the page cache
		warming.Row = &Row{Job: load.Job{Kind: load.Single, Size: KiB, Producers: 8}, Partitions: 8}
	case e.Row.Fault != nil: // full speed would fill the small disks
		warming.Row = &Row{Job: load.Job{Kind: load.Deliver, Size: KiB, Rate: highStallRate}, Partitions: 1}
		if !e.Server.IsJava() {
			limit /= 6
		} else {
			limit /= 2
		}
	case e.Server.Runs(host.NATSProgram) || e.Server.Runs(host.NSQProgram):
		warming.Row = &Row{Job: load.Job{Kind: load.Publish, Size: e.Row.Job.Size}}
		limit /= 6
	case !e.Server.IsJava():
		warming.Row = &Row{Job: load.Job{Kind: load.Publish, Size: KiB}}
		warming.Client, warming.Java = systems.Named(systems.Batch).Client(e.Server.Host, nil), nil
		limit /= 6
	case e.Row.IsIn(QueuesSet):
		warming.Row = busyQueueRow()
		limit /= 2
	case len(e.Server.warm) > 0 && !e.Server.Runs(host.KafkaProgram):
		limit /= 4
	case e.Row.Nodes > 1:
		limit += limit * 3 / 2
	case e.Row.IsIn(TailSet):
		limit *= 2
	}
	if warming.Row.Steady != "" { // each window creates a topic, so it must have few partitions
		warming.Row = &Row{Job: e.Row.Job, Nodes: e.Row.Nodes}
	}
	if e.Server.Runs(host.KafkaProgram) && warming.Row.Job.Kind != load.Work {
		// A JVM compiles a method after thousands of calls, and a stream of large batches makes few requests.
		requests := *e
		requests.Row = &Row{Job: load.Job{Kind: load.Single, Size: KiB, Producers: FewPartitions}, Nodes: e.Row.Nodes}
		requests.System, requests.Java = systems.Named(systems.Kafka), nil
		requests.Client = requests.System.Client(e.Server.Host, nil)
		if err := requests.warmOnce(ctx, e.Server.warm, limit); err != nil {
			return err
		}
	}
	err := warming.warmOnce(ctx, e.Server.warm, limit)
	e.Warmup = warming.Warmup
	if err != nil || e.Java == nil || e.Server.IsJava() {
		return err
	}
	client := *e
	return client.warmOnce(ctx, e.Java.warm, e.Settings.WarmupLimit)
}

// warmOnce runs windows of the entrant's row until they are steady, unless done has that kind of load.
func (e *Entrant) warmOnce(ctx context.Context, done map[string]Warmup, limit time.Duration) error {
	kind, trial := cmp.Or(e.Row.Job.Compression, string(e.Row.Job.Kind)), onNewTopic
	if e.System.Name == systems.KafkaTLS {
		kind += " with TLS"
	}
	if w, ok := done[kind]; ok {
		e.Warmup = w
		return nil
	}
	// The windows are short.
	e.Length, e.LeadIn = min(e.Length, 2*time.Second), 0
	e.Settings.BacklogBytes /= 4
	if !e.Server.IsJava() && e.Java == nil { // nothing is compiled
		e.Length = min(e.Length, time.Second) / 2
	}
	switch e.Row.Job.Kind {
	case load.Drain:
		trial = cachedBacklog
	case load.Work:
		trial = workOnBacklog
	default:
	}
	var windows []window
	e.Warmup = Warmup{unsteady: true}
	// A short limit stretches, so that there are enough windows to judge.
	for began := time.Now(); e.Warmup.took < limit || (len(windows) < 2*steadyWindows && e.Warmup.took < 2*limit); {
		w, err := e.window(ctx, trial)
		if err != nil {
			return err
		}
		windows = append(windows, w)
		steady, rested := judge(windows)
		if e.Row.Job.Kind == load.Work { // a short warm-up can look steady while the JVM is still compiling
			steady = rested
		}
		e.Warmup = (Warmup{time.Since(began), !steady})
		if rested {
			break
		}
	}
	done[kind] = e.Warmup
	if e.kept != nil {
		return e.Remove(ctx, e.kept.Topic)
	}
	return nil
}

func (e *Entrant) window(ctx context.Context, trial TrialFunc) (window, error) {
	s, began, compiled := results.Sample{Size: e.Row.Job.Size}, time.Now(), e.compileTime()
	if err := trial(ctx, e, &s); err != nil {
		return window{}, err
	}
	u, err := e.Server.Usage()
	w := window{speed: s.MsgsPerSec, compiling: float64(e.compileTime()-compiled) / float64(time.Since(began))}
	if !e.Server.IsJava() { // a JVM's heap is fixed, and the files that it maps count as its memory
		w.rss = float64(u.RSS)
	}
	if s.Latency != nil {
		w.speed = 1 / s.Latency.P50
	}
	return w, err
}

// compileTime returns the CPU time of the just-in-time compilers of the broker and the client.
func (e *Entrant) compileTime() time.Duration {
	if e.Java == nil {
		return e.Server.CompileTime()
	}
	return e.Server.CompileTime() + e.Java.CompileTime()
}
