package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// The console workload publishes one message at a time to a broker with many topics, while nobody watches it and while somebody does.
const (
	consoleName = "console"
	unwatched   = "unwatched"
	watched     = "watched"
	// consoleTopicsPer is the number of Config.CatchupMessages for each topic: 10 000 topics by default.
	consoleTopicsPer = 100
	// scrapeInterval is the length of a run, which has one scrape. A Config.Duration below a fifth of it shortens the run.
	scrapeInterval = 15 * time.Second
	consoleRefresh = 2 * time.Second
)

func (l *caseList) consoleCases(w string) {
	for _, variant := range []string{unwatched, watched} {
		l.list = append(l.list, benchCase{workload: w, variant: variant, system: mortardName, durable: true, size: kib, alone: publishAmongTopics})
	}
}

func consoleGoals() []goal {
	return []goal{{what: "publish p99 with a console and scrapes / without", bound: 1.2, most: true, value: func(m *medians) (float64, bool) {
		return m.of(consoleName, watched, mortardName, kib, p99) / m.of(consoleName, unwatched, mortardName, kib, p99), !m.bad
	}}}
}

func publishAmongTopics(ctx context.Context, r *runner, s *Sample) error {
	return r.withBroker(ctx, s, func(m *mortardServer) error {
		if err := declareMany(m.addr, r.cfg.CatchupMessages/consoleTopicsPer); err != nil {
			return err
		}
		sh := shape{producers: 1, window: 1, partitions: 1}
		if err := m.create(ctx, sh); err != nil {
			return err
		}
		pubs, err := m.publishers(ctx, sh, s.Size, uint64(s.Round))
		if err != nil {
			return err
		}
		defer closeAll(pubs)
		running, stop := context.WithTimeout(ctx, min(scrapeInterval, 5*r.cfg.Duration))
		defer stop()
		watcher := make(chan error, 1)
		if s.Variant == watched {
			go func() { watcher <- watchAsOperator(ctx, running.Done(), "http://"+m.nodes[0].AdminAddr) }()
		} else {
			watcher <- nil
		}
		latencies := newHist()
		for err == nil && running.Err() == nil {
			began := now()
			err = pubs[0].Run(1, nil)
			record(latencies, now()-began)
		}
		stop()
		s.Latency = quantiles(latencies)
		return errors.Join(err, <-watcher, ctx.Err())
	})
}

func declareMany(addr string, topics int) error {
	c, err := harness.Dial(addr, "")
	if err != nil {
		return err
	}
	defer c.Close()
	for i := 0; i < topics && err == nil; i++ {
		_, err = c.Declare(fmt.Sprint("idle.", i), 1)
	}
	return err
}

// watchAsOperator scrapes the metrics once, and until done sends the requests of a console that shows the topic list.
func watchAsOperator(ctx context.Context, done <-chan struct{}, base string) error {
	refresh := time.NewTicker(consoleRefresh)
	defer refresh.Stop()
	err := drain(ctx, base+"/metrics")
	for err == nil {
		err = errors.Join(drain(ctx, base+"/api/v1/cluster"), drain(ctx, base+"/api/v1/topics?limit=50"))
		select {
		case <-done:
			return err
		case <-refresh.C:
		}
	}
	return err
}

// drain reads a response without decompressing it, which a scraper would do on another host.
func drain(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Accept-Encoding", "gzip")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}
