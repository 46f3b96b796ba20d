//go:build interop

package kafka

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// The application runs twice, each time beginning at a follower. The first run creates its internal topics. The second
// has to restore its counts from the changelog.
func TestSoakStreams_CountsWordsOnThreeNodes(t *testing.T) {
	t.Parallel()
	ctx := longContext(t)
	app, err := jvm.Compile(ctx, "testdata/WordCount.java")
	check(t, err)
	cluster := startCluster(t)
	leader := cluster.Leader()
	c := newClient(t, cluster.KafkaAddrs(), kgo.ConsumeTopics("counts"))
	admin := kadm.NewClient(c)
	for _, topic := range []string{"lines", "counts"} {
		_, err := admin.CreateTopic(ctx, 3, -1, nil, topic)
		check(t, err)
	}
	c.ForceMetadataRefresh()

	want, got := map[string]string{}, map[string]string{}
	counts := map[string]int{}
	for run := 1; run <= 2; run++ {
		var lines []*kgo.Record
		for i := range 200 {
			words := []string{"all", fmt.Sprint("a", i%7), fmt.Sprint("b", i%(11*run))}
			for _, word := range words {
				counts[word]++
				want[word] = strconv.Itoa(counts[word])
			}
			lines = append(lines, &kgo.Record{Topic: "lines", Key: []byte{byte(i)}, Value: []byte(strings.Join(words, " "))})
		}
		check(t, c.ProduceSync(ctx, lines...).FirstErr())
		follower := strings.Split(cluster.KafkaAddrs(), ",")[(leader+run)%harness.ClusterSize]
		whileRunning(ctx, t, app, []string{follower, t.TempDir()}, func(ctx context.Context) {
			for !maps.Equal(got, want) && ctx.Err() == nil {
				c.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got[string(r.Key)] = string(r.Value) })
			}
		})
		if !maps.Equal(got, want) {
			t.Fatalf("run %d counted %v, want %v", run, got, want)
		}
	}
	topics, err := kadm.NewClient(newClient(t, cluster.KafkaAddrs())).ListTopics(ctx)
	check(t, err)
	if !topics.Has("wordcount-words-repartition") || !topics.Has("wordcount-words-changelog") {
		t.Errorf("the topics are %v", topics.Names())
	}
}

// whileRunning calls f, whose context ends if the program does, and then stops the program by closing its input.
func whileRunning(ctx context.Context, t *testing.T, p jvm.Program, args []string, f func(context.Context)) {
	t.Helper()
	var log strings.Builder
	cmd := p.Command(ctx, args...)
	cmd.Stdout, cmd.Stderr = &log, &log
	input, err := cmd.StdinPipe()
	check(t, err)
	check(t, cmd.Start())
	running, ended := context.WithCancel(ctx)
	result := make(chan error)
	go func() {
		err := cmd.Wait()
		ended()
		result <- err
	}()
	f(running)
	_ = input.Close() // Wait has closed it if the program ended early
	if err := <-result; err != nil {
		t.Fatalf("%v: %v\n%s", args, err, &log)
	}
}
