package features

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// viaConsole names the routes of the HTTP API that the console calls.
const viaConsole = "console"

// The contents of withMessages. Both topics that are not empty have soughtKey, and idleGroup has read nothing.
const (
	emptyTopic, plainTopic, indexedTopic = "empty", "plain", "indexed"
	idleGroup, failedGroup               = "idle", "failed"
	soughtKey                            = "key-000042"
	searchedMessages                     = 500_000
	// pageLength is how many entries the console shows at a time.
	pageLength = 50
)

const (
	manyTopics = 10_000
	// longestPage is the most entries that the HTTP API returns at a time.
	longestPage = 1000
)

var (
	withMessages   = &Setup{Name: "messages", Prepare: withClient("", storeMessages).Run}
	withManyTopics = &Setup{Name: "many-topics", Prepare: createManyTopics}
)

func storeMessages(ctx context.Context, t *Turn, c *client.Client) error {
	for topic, count := range map[string]uint64{emptyTopic: 0, plainTopic: searchedMessages, indexedTopic: searchedMessages} {
		settings := fmt.Appendf(nil, `{"index":%t}`, topic == indexedTopic)
		_, err := c.Declare(ctx, topic, client.DeclareOptions{Partitions: rows.FewPartitions, Settings: settings})
		if err == nil && count > 0 {
			job := load.Job{Kind: load.Publish, Size: smallSize, Count: count, Keyed: true, Text: true}
			job.Topic = load.Topic{Name: topic, Partitions: rows.FewPartitions}
			_, err = t.goClient(true).Run(ctx, job, new(atomic.Uint64))
		}
		if err != nil {
			return err
		}
	}
	if _, err := c.DeclareGroup(ctx, plainTopic, idleGroup, client.GroupOptions{}); err != nil {
		return err
	}
	if _, err := c.Declare(ctx, t.Name, client.DeclareOptions{Partitions: rows.FewPartitions}); err != nil {
		return err
	}
	return t.storeDeadLetters(ctx, c, failedGroup, longestPage)
}

func createManyTopics(ctx context.Context, t *Turn) error {
	var created atomic.Int32
	creator := withClient("", func(ctx context.Context, _ *Turn, c *client.Client) (err error) {
		for n := created.Add(1); n <= manyTopics && err == nil; n = created.Add(1) {
			_, err = c.Declare(ctx, fmt.Sprintf("topic-%05d", n), client.DeclareOptions{Partitions: 1})
		}
		return err
	})
	group, ctx := errgroup.WithContext(ctx)
	for range few {
		group.Go(func() error { return creator.Run(ctx, t) })
	}
	return group.Wait()
}

// query counts the calls of ask, which returns the number of its results. That must be at least least.
func query(least int, ask func(context.Context, *client.Client) (int, error)) Work {
	return withClient(viaGo.name, func(ctx context.Context, t *Turn, c *client.Client) error {
		return t.measureCalls(func() error {
			n, err := ask(ctx, c)
			if err == nil && n < least {
				return fmt.Errorf("got %d results, want %d or more", n, least)
			}
			return err
		})
	})
}

func find(topic string) Work {
	return query(1, func(ctx context.Context, c *client.Client) (int, error) {
		found, err := c.Find(ctx, topic, client.FindOptions{Key: []byte(soughtKey)})
		return len(found.Messages), err
	}).on(withMessages)
}

// read opens a reader for the first count messages of a partition, or with 0 for the whole topic.
func read(topic string, count uint64) Work {
	options, want := client.ReaderOptions{StopAtEnd: true}, searchedMessages
	if count > 0 {
		options, want = client.ReaderOptions{Ranges: []client.PartitionRange{{Start: 1, Last: count}}}, int(count)
	}
	return query(want, func(ctx context.Context, c *client.Client) (int, error) {
		r, err := c.NewReader(ctx, topic, options)
		if err != nil {
			return 0, err
		}
		defer r.Close()
		for n := range want {
			if _, err := r.Next(ctx); err != nil {
				return n, err
			}
		}
		return want, nil
	}).on(withMessages)
}

// listTopics requests every page of the list, as package client/admin does.
var listTopics = query(manyTopics, func(ctx context.Context, c *client.Client) (n int, err error) {
	for q, more := (protocol.Stats{List: protocol.ListTopics}), true; more; {
		var page stat.Listing
		text, err := c.ShareStats(ctx, q)
		if err == nil {
			err = json.Unmarshal(text, &page)
		}
		if err != nil || len(page.Topics) == 0 {
			return n, err
		}
		n, more, q.AfterTopic = n+len(page.Topics), page.More, page.Topics[len(page.Topics)-1].Name
	}
	return n, nil
}).on(withManyTopics)

// request reads a route of the HTTP API.
func (t *Turn) request(ctx context.Context, route string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+t.Node.AdminAddr+"/api/v1"+route, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(resp.Body)
	if err = errors.Join(err, resp.Body.Close()); err == nil && resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s: %s", route, resp.Status, body)
	}
	return err
}

// get counts the requests for a route.
func get(route string) Work {
	return Work{Via: viaConsole, Run: func(ctx context.Context, t *Turn) error {
		return t.measureCalls(func() error { return t.request(ctx, route) })
	}}
}

// getAllPages counts whole lists of manyTopics entries.
func getAllPages(route string) Work {
	return Work{Via: viaConsole, Run: func(ctx context.Context, t *Turn) error {
		return t.measureCalls(func() (err error) {
			for offset := 0; offset < manyTopics && err == nil; offset += longestPage {
				err = t.request(ctx, fmt.Sprintf("%s?offset=%d&limit=%d", route, offset, longestPage))
			}
			return err
		})
	}}
}
