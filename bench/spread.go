package bench

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// The spread workload compares a plain topic on one broker with the same topic spread over several standalone brokers. One Go producer
// with the default options publishes without keys as fast as it can. The brokers share this machine's cores and disk, so the capped cases
// give each one a byte-rate quota that stands in for the limit of a host of its own.
const (
	spreadName       = "spread"
	spreadGroups     = 4
	spreadPartitions = spreadGroups * fewPartitions
	// spreadCap is each group's quota in bytes per second.
	spreadCap = 20_000_000
	// spreadTime bounds the measured part of a case. Retries after a refusal come in bursts, so a capped case needs longer.
	spreadTime, cappedTime = 3 * time.Second, 8 * time.Second
	// The journals are small, so that a short warm-up fills them.
	spreadJournalFiles, spreadJournalFileBytes = 4, 32 << 20
)

func spreadVariant(groups int, capped bool) string {
	if capped {
		return plural(groups, "capped group")
	}
	return plural(groups, "group")
}

func (l *caseList) spreadCases() {
	for _, capped := range []bool{false, true} {
		for _, groups := range []int{1, spreadGroups} {
			l.list = append(l.list, benchCase{
				workload: spreadName, variant: spreadVariant(groups, capped), system: mortardName, durable: true, size: kib, alone: publishSpread(groups, capped),
			})
		}
	}
}

func spreadGoals() []goal {
	overOneGroup := func(capped bool, f func(*Sample) float64) func(*medians) (float64, bool) {
		return func(m *medians) (float64, bool) {
			of := func(groups int) float64 { return m.of(spreadName, spreadVariant(groups, capped), mortardName, kib, f) }
			return of(spreadGroups) / of(1), !m.bad
		}
	}
	return []goal{
		{what: "broker CPU per message: 4 groups / 1 group", bound: 1.2, most: true, value: overOneGroup(false, cpu)},
		{what: "publish with each group capped: 4 groups / 1 group", bound: 3.5, value: overOneGroup(true, msgsPerSec)},
	}
}

func publishSpread(count int, capped bool) func(context.Context, *runner, *Sample) error {
	return func(ctx context.Context, r *runner, s *Sample) (err error) {
		o := harness.GroupsOptions{Binary: r.binary(), Dir: r.dataDir(), Count: count, Config: r.config()}
		fileBytes := min(r.cfg.JournalFileBytes, spreadJournalFileBytes)
		o.Config["journal_file_bytes"], o.Config["journal_max_files"], o.Config["shards"] = fileBytes, spreadJournalFiles, 1
		// A new broker creates its journal files and faults its memory in. Without this warm-up, four brokers would be charged that four times.
		warmup, limit := uint64(count)*2*spreadJournalFiles*uint64(fileBytes)/uint64(s.Size), spreadTime
		if capped {
			warmup, limit, o.Token = uint64(count*spreadCap/s.Size), cappedTime, grantsToken // what the quotas have saved up
			o.Config["auth_file"], err = writeCappedUser(r.cfg.Out)
			if err != nil {
				return err
			}
		}
		groups, err := harness.StartGroups(ctx, o)
		if err != nil {
			return err
		}
		defer groups.Close()
		brokers := &mortardServer{}
		for _, g := range groups {
			brokers.nodes = append(brokers.nodes, g.Broker)
		}
		c, err := client.Dial(ctx, groups[0].Addr(), client.WithToken(o.Token))
		if err != nil {
			return err
		}
		t := &goTopic{c: c, name: topicName, partitions: spreadPartitions}
		defer t.close()
		if count == 1 {
			_, err = c.Declare(ctx, t.name, client.DeclareOptions{Partitions: spreadPartitions})
		} else {
			_, err = groups.Spread(ctx, t.name, slices.Repeat([]int{spreadPartitions / count}, count)...)
		}
		if err != nil {
			return err
		}
		if err := measureSpread(ctx, r, s, brokers, t, warmup, min(r.cfg.Duration, limit)); err != nil {
			return err
		}
		return crashed(brokers)
	}
}

// measureSpread counts the messages and the brokers' CPU time during d, which begins after warmup messages. The producer does not pause in
// between, because the quotas would save up again.
func measureSpread(ctx context.Context, r *runner, s *Sample, brokers *mortardServer, t *goTopic, warmup uint64, d time.Duration) error {
	g, err := t.sender(ctx, s, nil)
	if err != nil {
		return err
	}
	running, stop := context.WithCancel(ctx)
	defer stop()
	sent := make(chan error, 1)
	go func() {
		defer stop()
		sent <- g.Run(0, func() bool { return running.Err() == nil })
	}()
	wait := func(d time.Duration, messages uint64) error {
		want := g.Completed() + messages
		for end := time.Now().Add(d); running.Err() == nil && (time.Now().Before(end) || g.Completed() < want); {
			time.Sleep(5 * time.Millisecond)
		}
		return running.Err()
	}
	if err = wait(r.cfg.Warmup, warmup); err == nil {
		err = r.measure(brokers, s, g.Completed, func() error { return wait(d, 1) })
	}
	stop()
	return errors.Join(err, <-sent)
}

// writeCappedUser writes an auth file into dir and returns its path.
func writeCappedUser(dir string) (string, error) {
	all := []string{"*"}
	text, err := json.Marshal(map[string]any{"users": []map[string]any{
		{"name": "capped", "token_digests": tokenDigests(grantsToken), "publish": all, "admin": all, "publish_bytes_per_second": spreadCap},
	}})
	if err != nil {
		return "", err
	}
	path, err := filepath.Abs(filepath.Join(dir, "capped-user.json"))
	if err != nil {
		return "", err
	}
	return path, os.WriteFile(path, text, 0o600)
}
