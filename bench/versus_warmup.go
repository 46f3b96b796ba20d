package bench

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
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

// warmup is the outcome of warming a broker up.
type warmup struct {
	took time.Duration
	// unsteady says that the time ran out while the broker was still getting faster.
	unsteady bool
}

// String is the outcome in the log.
func (w warmup) String() string {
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
		return spreadOf(values).median
	}
	speed, rss := func(w window) float64 { return w.speed }, func(w window) float64 { return w.rss }
	rise := median(last, speed) / median(before, speed)
	return rise <= steadyRise, rise <= restedRise && median(last, rss) <= steadyGrowth*median(before, rss) &&
		median(last, func(w window) float64 { return w.compiling }) <= compileShare
}

// warmUp loads the broker until it is steady, unless that has been done. A JVM gets each kind of load, and again with
// TLS and with each codec. mortard gets publishes, once, which bring its memory and its journal to their full size.
func (e *entrant) warmUp(ctx context.Context) error {
	warming, limit := *e, e.settings.WarmupLimit
	switch {
	case e.row.job.Kind == "" || e.host.runs(floorProgram): // the row starts brokers of its own, or nothing needs it
		return nil
	case e.row.links.isShaped(): // the links set the speed
		return nil
	case e.host.runs(modelProgram): // full speed would only fill the page cache
		warming.row = &row{job: load.Job{Kind: load.Single, Size: kib, Producers: 8}, partitions: 8}
	case e.row.fault != nil: // full speed would fill the small disks
		warming.row = &row{job: load.Job{Kind: load.Deliver, Size: kib, Rate: highStallRate}, partitions: 1}
		if !e.host.isJava() {
			limit /= 6
		} else {
			limit /= 2
		}
	case e.host.runs(natsProgram):
		warming.row = &row{job: load.Job{Kind: load.Publish, Size: e.row.job.Size}}
		limit /= 6
	case !e.host.isJava():
		warming.row = &row{job: load.Job{Kind: load.Publish, Size: kib}}
		warming.client, warming.java = systemNamed(batchSystem).client(e.host.Host, nil), nil
		limit /= 6
	case len(e.host.warm) > 0 && !e.host.runs(kafkaProgram):
		limit /= 4
	case e.row.nodes > 1:
		limit += limit * 3 / 2
	case e.row.isIn(tailSet):
		limit *= 2
	}
	if warming.row.steady != "" { // each window creates a topic, so it must have few partitions
		warming.row = &row{job: e.row.job, nodes: e.row.nodes}
	}
	if e.host.runs(kafkaProgram) {
		// A JVM compiles a method after thousands of calls, and a stream of large batches makes few requests.
		requests := *e
		requests.row = &row{job: load.Job{Kind: load.Single, Size: kib, Producers: fewPartitions}, nodes: e.row.nodes}
		requests.system, requests.java = systemNamed(kafkaSystem), nil
		requests.client = requests.system.client(e.host.Host, nil)
		if err := requests.warmOnce(ctx, e.host.warm, limit); err != nil {
			return err
		}
	}
	err := warming.warmOnce(ctx, e.host.warm, limit)
	e.warmup = warming.warmup
	if err != nil || e.java == nil || e.host.isJava() {
		return err
	}
	client := *e
	return client.warmOnce(ctx, e.java.warm, e.settings.WarmupLimit)
}

// warmOnce runs windows of the entrant's row until they are steady, unless done has that kind of load.
func (e *entrant) warmOnce(ctx context.Context, done map[string]warmup, limit time.Duration) error {
	kind, trial := cmp.Or(e.row.job.Compression, string(e.row.job.Kind)), onNewTopic
	if e.system.name == kafkaTLSSystem {
		kind += " with TLS"
	}
	if w, ok := done[kind]; ok {
		e.warmup = w
		return nil
	}
	// The windows are short.
	e.length, e.leadIn = min(e.length, 2*time.Second), 0
	e.settings.BacklogBytes /= 4
	if !e.host.isJava() && e.java == nil { // nothing is compiled
		e.length = min(e.length, time.Second) / 2
	}
	if e.row.job.Kind == load.Drain {
		trial = cachedBacklog
	}
	var windows []window
	e.warmup = warmup{unsteady: true}
	// A short limit stretches, so that there are enough windows to judge.
	for began := time.Now(); e.warmup.took < limit || (len(windows) < 2*steadyWindows && e.warmup.took < 2*limit); {
		w, err := e.window(ctx, trial)
		if err != nil {
			return err
		}
		windows = append(windows, w)
		steady, rested := judge(windows)
		e.warmup = (warmup{time.Since(began), !steady})
		if rested {
			break
		}
	}
	done[kind] = e.warmup
	if e.kept != nil {
		return e.remove(ctx, e.kept.Topic)
	}
	return nil
}

func (e *entrant) window(ctx context.Context, trial trialFunc) (window, error) {
	s, began, compiled := Sample{Size: e.row.job.Size}, time.Now(), e.compileTime()
	if err := trial(ctx, e, &s); err != nil {
		return window{}, err
	}
	u, err := e.host.usage()
	w := window{speed: s.MsgsPerSec, compiling: float64(e.compileTime()-compiled) / float64(time.Since(began))}
	if !e.host.isJava() { // a JVM's heap is fixed, and the files that it maps count as its memory
		w.rss = float64(u.RSS)
	}
	if s.Latency != nil {
		w.speed = 1 / s.Latency.P50
	}
	return w, err
}

// compileTime returns the CPU time of the just-in-time compilers of the broker and the client.
func (e *entrant) compileTime() time.Duration {
	if e.java == nil {
		return e.host.compileTime()
	}
	return e.host.compileTime() + e.java.CompileTime()
}
