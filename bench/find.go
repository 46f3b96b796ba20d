package bench

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

const (
	findSize = 100
	// findTimes CatchupMessages are stored: 10 million by default.
	findTimes = 10
	// The find workload looks up indexedFinds keys with the index and scannedFinds without.
	indexedFinds = 200
	scannedFinds = 3
	// In Sample.Values: the median time of a find, and how long after the last publish nothing had to be scanned any more.
	findMsKey     = "find_ms"
	indexLagMsKey = "index_lag_ms"
)

// findCases publishes messages with distinct keys and then finds some, on a topic with an index and on one without.
func (l *caseList) findCases(w string) {
	ours := l.cfg.targets(1)[:1]
	l.each(ours, w, "index", findSize, publishAndFind(true))
	l.each(ours, w, "scan", findSize, publishAndFind(false))
}

func findGoals() []goal {
	ratio := func(a, b string, f func(*Sample) float64) func(*medians) (float64, bool) {
		return func(m *medians) (float64, bool) {
			return m.of("find", a, mortardName, findSize, f) / m.of("find", b, mortardName, findSize, f), !m.bad
		}
	}
	return []goal{
		{what: "find by key: time of a scan / with the index", bound: 200, value: ratio("scan", "index", value(findMsKey))},
		{what: "publish with the index / without", bound: 0.85, value: ratio("index", "scan", msgsPerSec)},
	}
}

func findKey(dst []byte, n uint64) []byte { return strconv.AppendUint(append(dst, "order-"...), n, 10) }

func publishAndFind(index bool) loadFunc {
	return func(ctx context.Context, r *runner, s *Sample, srv server) error {
		m, count := srv.(*mortardServer), uint64(findTimes*r.cfg.CatchupMessages)
		t, err := openGoTopic(ctx, m.addr, topicName, fewPartitions)
		if err != nil {
			return err
		}
		defer t.close()
		if err := t.c.UpdateTopic(ctx, t.name, fmt.Appendf(nil, `{"index":%t}`, index)); err != nil {
			return err
		}
		g, err := t.sender(ctx, s, findKey)
		if err != nil {
			return err
		}
		if err := r.measure(m, s, g.Completed, func() error { return g.Run(count, nil) }); err != nil {
			return err
		}
		s.Latency, s.Values = quantiles(g.Latency()), map[string]float64{}
		finds := uint64(scannedFinds)
		if index {
			finds = indexedFinds
			s.Values[indexLagMsKey], err = t.awaitIndex(ctx)
			if err != nil {
				return err
			}
		}
		s.Values[findMsKey], err = t.timeFinds(ctx, count, finds)
		return err
	}
}

// awaitIndex returns after how many milliseconds a find scans nothing.
func (t *goTopic) awaitIndex(ctx context.Context) (float64, error) {
	for began := now(); now()-began < int64(time.Minute); time.Sleep(20 * time.Millisecond) {
		res, err := t.c.Find(ctx, t.name, client.FindOptions{Key: []byte("absent")})
		if err != nil || res.Scanned == 0 {
			return float64(now()-began) / 1e6, err
		}
	}
	return 0, errors.New("the index did not catch up within a minute")
}

// timeFinds looks up keys that are spread over all count messages, in all partitions, and returns the median in milliseconds.
func (t *goTopic) timeFinds(ctx context.Context, count, finds uint64) (float64, error) {
	latency := newHist()
	for i := range finds {
		key, began := findKey(nil, i*count/finds), now()
		res, err := t.c.Find(ctx, t.name, client.FindOptions{Key: key})
		if err != nil {
			return 0, err
		}
		record(latency, now()-began)
		if len(res.Messages) != 1 || res.Continue != "" {
			return 0, fmt.Errorf("found %d messages with the key %s, expected 1", len(res.Messages), key)
		}
	}
	return quantiles(latency).P50 / 1e3, nil
}
