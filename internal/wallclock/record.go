package wallclock

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/cespare/xxhash/v2"
)

// MaxTrustedStop is the longest stop that counts toward the age of data if nothing confirms it. After a reboot, a
// longer one cannot be told from a wrong clock.
const MaxTrustedStop = 15 * time.Minute

// Record is the state that a Clock keeps across restarts. Durations are in nanoseconds.
type Record struct {
	// Time is the broker's time, since the Unix epoch.
	Time time.Duration `json:"time_ns"`
	// Monotonic is the monotonic time at that moment. It is meaningful only during the boot that BootID names.
	Monotonic time.Duration `json:"monotonic_ns"`
	BootID    string        `json:"boot_id"`
	// Guessed: Time is only a lower bound.
	Guessed bool `json:"guessed,omitempty"`
	// InUse: messages may have been stamped with Time although it was not confirmed.
	InUse bool `json:"in_use,omitempty"`
	// Estimated: no Clock made the record, and Time is when the data was last written, by whatever clock. It shows
	// only whether there may have been a long stop.
	Estimated bool `json:"-"`
	// Restored: the data comes from a backup, and Time and Steps are those of the backup. The time since then is a step,
	// however short it is and whoever confirms it.
	Restored bool `json:"restored,omitempty"`
	// ConfirmedAt is the monotonic time at which two nodes last agreed on the time.
	ConfirmedAt *time.Duration `json:"confirmed_at_ns,omitempty"`
	Steps       []RecordedStep `json:"steps,omitempty"`
	// Corrections are the steps that count toward MaxCorrection. Release 0.5.0 ignores them.
	Corrections []RecordedStep `json:"corrections,omitempty"`
}

// RecordedStep is a forward step of the broker's time. It is an alias so that a Report converts to the frame that
// carries it.
type RecordedStep = struct {
	Ago  time.Duration `json:"ago_ns"`
	Size time.Duration `json:"size_ns"`
}

// Record returns the state to store.
func (c *Clock) Record() *Record {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, _ := c.source()
	r := &Record{Time: now + c.offset, Monotonic: now, BootID: c.bootID, Guessed: c.guessed, InUse: c.inUse()}
	if c.confirmedAt != never {
		r.ConfirmedAt = new(c.confirmedAt)
	}
	r.Steps, r.Corrections = c.steps.recorded(now), c.corrections.recorded(now)
	return r
}

// resume continues from a stored state. c.offset is the host's.
func (c *Clock) resume(now time.Duration, r *Record) {
	stopped := now + c.offset - r.Time
	if r.Restored {
		c.steps = importSteps(now, r.Steps).With(now, max(stopped, 0))
		*c.settled = c.steps
		return
	}
	if r.Estimated {
		c.countStop(now, stopped)
		return
	}
	sameBoot := c.bootID != "" && c.bootID == r.BootID && now >= r.Monotonic &&
		!c.doubtsBootClock(now-r.Monotonic, stopped)
	recordedAt := r.Monotonic
	if !sameBoot {
		recordedAt = now // a stop of unknown length does not count toward the age of a step
		c.rebootedAt = now
	}
	c.steps, c.corrections = restoreSteps(recordedAt, r.Steps), restoreSteps(recordedAt, r.Corrections)
	c.stored, *c.settled = r.Time, c.steps
	if r.InUse {
		c.settled = nil
	}

	switch {
	case sameBoot:
		// The monotonic clock has kept running, so the host's clock is checked as if the broker had too.
		c.offset, c.guessed = r.Time-r.Monotonic, r.Guessed
		if r.ConfirmedAt != nil {
			c.confirmedAt = *r.ConfirmedAt
		}
	case stopped < -Tolerance:
		c.offset, c.guessed = r.Time-now, true
	default:
		c.countStop(now, stopped)
	}
}

// countStop treats a stop that only the host's clock attests as a step, unless it was short. If the stored time was
// in use without confirmation, even a short stop may really be its correction.
func (c *Clock) countStop(now, stopped time.Duration) {
	if stopped > MaxTrustedStop || (c.inUse() && stopped > Tolerance) {
		c.steps = c.steps.With(now, stopped)
	}
}

// envelope is the stored form of a Record.
type envelope struct {
	Format int             `json:"format"`
	Clock  json.RawMessage `json:"clock"`
	// Checksum is the xxHash64 of Clock, in hexadecimal.
	Checksum string `json:"checksum"`
}

const recordFormat = 1

func checksum(b []byte) string { return fmt.Sprintf("%016x", xxhash.Sum64(b)) }

// Encode returns the stored form of r.
func (r *Record) Encode() ([]byte, error) {
	clock, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(envelope{recordFormat, clock, checksum(clock)})
	return append(b, '\n'), err
}

// DecodeRecord is the inverse of Encode.
func DecodeRecord(b []byte) (*Record, error) {
	var e envelope
	if err := json.Unmarshal(b, &e); err != nil {
		return nil, err
	}
	if e.Format != recordFormat {
		return nil, fmt.Errorf("format %d is unknown", e.Format)
	}
	if e.Checksum != checksum(e.Clock) {
		return nil, errors.New("the checksum does not match")
	}
	r := new(Record)
	if err := json.Unmarshal(e.Clock, r); err != nil {
		return nil, err
	}
	return r, nil
}
