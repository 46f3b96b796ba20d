package netdial

import (
	"context"
	"errors"
	"net/http/httptrace"
	"testing"
	"testing/synctest"
	"time"
)

func TestWithTimeout_StandsStillDuringLookups(t *testing.T) {
	const s, timeout = time.Second, 5 * time.Second
	type lookup struct{ start, lasts time.Duration }
	for name, row := range map[string]struct {
		lookups []lookup
		want    time.Duration
	}{
		"no lookup":                {nil, timeout},
		"a slow lookup":            {[]lookup{{s, 6 * s}}, timeout + 6*s},
		"lookups that overlap":     {[]lookup{{0, 6 * s}, {s, 6 * s}}, timeout + 7*s},
		"a lookup that hangs":      {[]lookup{{0, time.Minute}}, timeout + LookupTimeout},
		"one lookup after another": {[]lookup{{0, 10 * s}, {11 * s, 10 * s}}, timeout + LookupTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				outer, cancel := WithTimeout(t.Context(), timeout)
				defer cancel()
				inner, cancel := WithTimeout(outer, time.Hour)
				defer cancel()
				trace := httptrace.ContextClientTrace(inner)
				for _, l := range row.lookups {
					time.AfterFunc(l.start, func() { trace.DNSStart(httptrace.DNSStartInfo{}) })
					time.AfterFunc(l.start+l.lasts, func() { trace.DNSDone(httptrace.DNSDoneInfo{}) })
				}
				<-inner.Done()
				if took := time.Since(start); took != row.want || !errors.Is(inner.Err(), context.DeadlineExceeded) {
					t.Errorf("ended after %v with %v, want %v", took, inner.Err(), row.want)
				}
			})
		})
	}
}
