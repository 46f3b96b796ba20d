package bench

import (
	"context"
	"encoding/json"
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
	tailed      = "live tail"
	// consoleTopicsPer is the number of Config.CatchupMessages for each topic: 10 000 topics by default.
	consoleTopicsPer = 100
	// scrapeInterval is the length of a run, which has one scrape. A Config.Duration below a fifth of it shortens the run.
	scrapeInterval = 15 * time.Second
	// These are the intervals of the console's pages.
	consoleRefresh = 2 * time.Second
	tailRefresh    = time.Second
)

func (l *caseList) consoleCases(w string) {
	for _, variant := range []string{unwatched, watched, tailed} {
		l.list = append(l.list, benchCase{workload: w, variant: variant, system: mortardName, durable: true, size: kib, alone: publishAmongTopics})
	}
}

func consoleGoals() []goal {
	over := func(variant string) func(*medians) (float64, bool) {
		return func(m *medians) (float64, bool) {
			tail := func(variant string) float64 { return m.of(consoleName, variant, mortardName, kib, p99) }
			return tail(variant) / tail(unwatched), !m.bad
		}
	}
	return []goal{
		{what: "publish p99 with a console and scrapes / without", bound: 1.2, most: true, value: over(watched)},
		{what: "publish p99 with a live tail / without", bound: 1.2, most: true, value: over(tailed)},
	}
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
		switch base := "http://" + m.nodes[0].AdminAddr; s.Variant {
		case watched:
			go func() { watcher <- watchAsOperator(ctx, running.Done(), base) }()
		case tailed:
			go func() { watcher <- tailAsOperator(ctx, running.Done(), base) }()
		default:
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
	err := fetchAdmin(ctx, base+"/metrics", nil)
	for err == nil {
		err = errors.Join(fetchAdmin(ctx, base+"/api/v1/cluster?node=leader", nil),
			fetchAdmin(ctx, base+"/api/v1/topics?node=leader&offset=0&limit=50&sort=disk_bytes", nil))
		select {
		case <-done:
			return err
		case <-refresh.C:
		}
	}
	return err
}

// tailAsOperator sends, until done, the requests of a console that tails the topic which is being published to.
func tailAsOperator(ctx context.Context, done <-chan struct{}, base string) error {
	refresh := time.NewTicker(tailRefresh)
	defer refresh.Stop()
	messages := base + "/api/v1/topics/" + topicName + "/messages?node=leader&limit=50&after="
	var page struct {
		After   string
		Scanned int
	}
	for turn, shown := time.Duration(0), 0; ; turn += tailRefresh {
		err := fetchAdmin(ctx, messages+page.After, &page)
		if shown += page.Scanned; err == nil && turn%consoleRefresh == 0 {
			err = fetchAdmin(ctx, base+"/api/v1/cluster?node=leader", nil)
		}
		if err != nil {
			return err
		}
		select {
		case <-done:
			if shown == 0 && turn > 0 {
				return errors.New("the live tail showed no message")
			}
			return nil
		case <-refresh.C:
		}
	}
}

// fetchAdmin decodes a response into out. If that is nil, it reads the response without decompressing it, which a scraper
// would do on another host.
func fetchAdmin(ctx context.Context, url string, out any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	if out == nil {
		req.Header.Set("Accept-Encoding", "gzip")
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	if out != nil {
		return json.NewDecoder(resp.Body).Decode(out)
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return err
}
