package client

import (
	"errors"
	"math"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestRecord_DeliverAtInAnotherUnitIsRefused(t *testing.T) {
	due := time.Now().Add(time.Hour)
	for unit, at := range map[string]time.Time{
		"Unix seconds": time.UnixMilli(due.Unix()), "Unix microseconds": time.UnixMilli(due.UnixMicro()),
		"Unix nanoseconds": time.UnixMilli(due.UnixNano()),
	} {
		if err := (&Record{DeliverAt: at}).Validate(); !errors.Is(err, ErrDelay) || !strings.Contains(err.Error(), unit) {
			t.Errorf("%s: %v", unit, err)
		}
	}
}

func TestRecord_ADueTimeInAHeaderNeedsADelay(t *testing.T) {
	due := time.Now().Add(time.Hour)
	for _, name := range []string{"mortarmq-due-ms", "mortarmq-deliver-at-ms"} {
		with := func(r Record, value int64) error {
			r.Properties.Headers = []Header{{Name: name, Value: strconv.AppendInt(nil, value, 10)}}
			return r.Validate()
		}
		for _, value := range []int64{due.UnixMilli(), due.Unix()} {
			if err := with(Record{}, value); !errors.Is(err, ErrDelay) || !strings.Contains(err.Error(), name) {
				t.Errorf("%s=%d: %v", name, value, err)
			}
		}
		passedOn := with(Record{}, time.Now().UnixMilli())
		delayed, redriven := with(Record{DeliverAt: due}, due.UnixMilli()), with(Record{Redriven: true}, due.UnixMilli())
		if err := errors.Join(passedOn, delayed, redriven); err != nil {
			t.Error(err)
		}
	}
}

func TestRecord_DeliverAtBecomesADelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		now, longest := time.Now(), protocol.MaxDelayMs*time.Millisecond
		for name, tc := range map[string]struct {
			record  Record
			wantMs  uint32
			wantErr error
		}{
			"rounded up":    {Record{DeliverAt: now.Add(time.Hour + 1)}, 3_600_001, nil},
			"in the past":   {Record{DeliverAt: now.Add(-time.Hour)}, 0, nil},
			"at the limit":  {Record{DeliverAt: now.Add(longest)}, protocol.MaxDelayMs, nil},
			"beyond it":     {Record{DeliverAt: now.Add(longest + 1)}, 0, ErrDelay},
			"centuries":     {Record{DeliverAt: now.AddDate(500, 0, 0)}, 0, ErrDelay},
			"longest Delay": {Record{Delay: math.MaxInt64}, 0, ErrDelay},
			"both":          {Record{DeliverAt: now.Add(time.Hour), Delay: time.Second}, 0, ErrDelay},
		} {
			if ms, err := tc.record.delayMs(); ms != tc.wantMs || !errors.Is(err, tc.wantErr) {
				t.Errorf("%s: %d ms, %v; want %d ms, %v", name, ms, err, tc.wantMs, tc.wantErr)
			}
		}
	})
}
