package client

import (
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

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
