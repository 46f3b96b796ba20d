package features

import (
	"errors"
	"runtime"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/profiles"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// Turn is what one side of a cell gets for one measurement.
type Turn struct {
	Settings *rows.Settings
	Host     *host.Host
	// Node has the addresses to call: those of the leader, or of a follower. If the server is not a mortard, each is
	// its only address.
	Node *harness.Node
	// Token is set if the setup is secure, and so is Host.TLS.
	Token string
	// Name is for a topic or a group, and no other turn has it. Dir is empty, is on the measured disk, and is removed
	// after the turn.
	Name, Dir string
	// Length is how long the measured work should take.
	Length time.Duration

	sample results.Sample
	// lastRate is that of this side's previous turn, per second.
	lastRate float64
	// profiles is set in a turn that takes them.
	profiles *profiles.Set
}

// Count returns how many items take about Length at the rate of the previous turn, within the bounds. The first turn,
// which is a warm-up, gets least.
func (t *Turn) Count(least, most uint64) uint64 {
	return max(least, min(most, uint64(t.lastRate*t.Length.Seconds())))
}

// Measure runs work on items of size bytes, and records its result and the server's CPU time. The result needs Messages
// and Elapsed, and Latency if that is the cell's figure.
func (t *Turn) Measure(size int, work func() (load.Result, error)) error {
	runtime.GC() // the garbage of the preparation
	var res load.Result
	t.sample.Size = size
	err := t.Host.Measure(&t.sample, func() uint64 { return max(res.Total, res.Messages) }, func() error {
		return t.profiled(func() (err error) {
			res, err = work()
			return err
		})
	})
	if err != nil {
		return err
	}
	if res.Messages == 0 || res.Elapsed <= 0 {
		return errors.New("no work was done")
	}
	t.sample.SetResult(res)
	return nil
}

// profiled runs fn, and takes the profiles of the broker and of this process if they are wanted.
func (t *Turn) profiled(fn func() error) error {
	if t.profiles == nil {
		return fn()
	}
	name := strings.ReplaceAll(t.sample.Row, "/", "-")
	stop, err := t.profiles.Client(name)
	if err != nil {
		return err
	}
	return errors.Join(t.profiles.Broker(t.Node.Daemon(), name, profiledTurn, fn), stop())
}
