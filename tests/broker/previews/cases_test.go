package previews

import (
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// startQueue creates the topic t with one partition and the work queue w, and publishes a message for each delay.
func startQueue(t *testing.T, b *broker, delays ...time.Duration) {
	ctx := testContext(t)
	_, err := b.client.Declare(ctx, "t", client.DeclareOptions{Partitions: 1})
	check(t, err)
	_, err = b.client.DeclareGroup(ctx, "t", "w", client.GroupOptions{Shared: true})
	check(t, err)
	p, err := b.client.NewProducer(ctx, "t", client.ProducerOptions{})
	check(t, err)
	for _, delay := range delays {
		p.SendAsync(ctx, client.Record{Value: []byte("job"), Delay: delay})
	}
	check(t, p.Close(ctx))
}

// finishJobs acknowledges the first n jobs that w gets.
func finishJobs(t *testing.T, b *broker, n int) {
	b.consume(t, "t", "w", func(coord.GroupStats) bool { return false }, func(m *client.Message) bool {
		check(t, m.AckSync(testContext(t)))
		n--
		return n > 0
	})
}

func TestPreview_CountsTheJobsThatAreFinishedAfterADelayedOne(t *testing.T) {
	withBroker(t, t.TempDir(), 0, func(b *broker) {
		startQueue(t, b, append([]time.Duration{longDelay}, make([]time.Duration, 100)...)...)
		finishJobs(t, b, 100)
		e, err := b.client.PreviewReset(testContext(t), "t", "w", client.Earliest(), client.ResetOptions{})
		check(t, err)
		if want := []client.GroupEffect{{Group: "w", Replayed: 100}}; !slices.Equal(e.Groups, want) {
			t.Errorf("got %+v, want %+v", e.Groups, want)
		}
	})
}

func TestPreview_CountsTheJobsBeyondANewMaximumAge(t *testing.T) {
	dir := t.TempDir()
	withBroker(t, dir, 0, func(b *broker) {
		startQueue(t, b, 0, 0, 0, 0, 0, longDelay)
		finishJobs(t, b, 2)
	})
	withBroker(t, dir, 2*time.Hour, func(b *broker) {
		startQueue(t, b, 0)
		patch := []byte(`{"max_age_ms":3600000}`)
		e, err := b.client.PreviewUpdateGroup(testContext(t), "t", "w", patch)
		check(t, err)
		if want := []client.GroupEffect{{Group: "w", Skipped: 3}}; !slices.Equal(e.Groups, want) {
			t.Errorf("got %+v, want %+v", e.Groups, want)
		}
		check(t, b.client.UpdateGroup(testContext(t), "t", "w", patch))
		finishJobs(t, b, 1)
		await.Equal(t, "the number of skipped jobs", 3, func() uint64 { return b.groupStats(t, "t", "w").Skipped })
	})
}

// The topic has more messages than a step examines, and more delayed ones than a cursor tracks individually.
func TestPreview_ContinuesInsideBatchesAndSeesSpans(t *testing.T) {
	const batches, size = 20, 1000
	withBroker(t, t.TempDir(), 0, func(b *broker) {
		startQueue(t, b)
		ctx := testContext(t)
		p, err := b.client.NewProducer(ctx, "t", client.ProducerOptions{})
		check(t, err)
		for range batches {
			_, err := p.SendBatch(ctx, slices.Repeat([]client.Record{{Delay: longDelay}}, size))
			check(t, err)
		}
		_, err = p.Send(ctx, client.Record{})
		check(t, err)
		check(t, p.Close(ctx))
		finishJobs(t, b, 1)
		e, err := b.client.PreviewDeleteTopic(ctx, "t")
		check(t, err)
		want := []client.GroupEffect{{Group: "w", Skipped: batches * size, Delayed: batches * size}}
		if e.Messages != batches*size+1 || e.Delayed != batches*size || !slices.Equal(e.Groups, want) {
			t.Errorf("got %+v", e)
		}
	})
}

func TestPreview_ASizeLimitCountsMessagesThatWereJustPublished(t *testing.T) {
	const published, limits = 40, `{"retention_bytes":70000,"retention_unread":"delete"}`
	withBroker(t, t.TempDir(), 0, func(b *broker) {
		startQueue(t, b)
		ctx := testContext(t)
		p, err := b.client.NewProducer(ctx, "t", client.ProducerOptions{})
		check(t, err)
		for range published {
			_, err := p.Send(ctx, client.Record{Value: make([]byte, 10_000)})
			check(t, err)
		}
		check(t, p.Close(ctx))
		var e client.Effect
		await.True(t, "the preview is exact", func() bool {
			e, err = b.client.PreviewUpdateTopic(ctx, "t", []byte(limits))
			check(t, err)
			return !e.Approximate
		})
		applyRetention(t, b, "t", limits)
		// Six messages fill a segment, and the limit keeps two or three segments.
		if published-e.Messages > 18 {
			t.Errorf("the preview counts only %d messages", e.Messages)
		}
		await.Equal(t, "the number of messages", published-e.Messages, func() uint64 { return b.topicStats(t, "t").Messages })
	})
}

func TestRetention_RemovesFinishedJobsFromTheSegmentOfAnUnfinishedOne(t *testing.T) {
	dir := t.TempDir()
	withBroker(t, dir, 0, func(b *broker) {
		startQueue(t, b, make([]time.Duration, 11)...)
		_, err := b.client.ResetGroup(testContext(t), "t", "w", client.AtSequence(11), client.ResetOptions{})
		check(t, err)
	})
	withBroker(t, dir, time.Minute, func(b *broker) {
		check(t, b.client.UpdateTopic(testContext(t), "t", []byte(`{"retention_ms":5000}`)))
		await.Equal(t, "the number of stored jobs", 1, func() uint64 { return b.topicStats(t, "t").Messages })
	})
}

func TestStats_AGroupWithoutMembersCountsNeitherCancelledNorDelayedJobsAsDue(t *testing.T) {
	dir := t.TempDir()
	want := func(b *broker) {
		await.Equal(t, "waiting, due and skipped", [3]uint64{4, 1, 2}, func() [3]uint64 {
			g := b.groupStats(t, "t", "w")
			return [3]uint64{g.Waiting, g.Due, g.Skipped}
		})
	}
	withBroker(t, dir, 0, func(b *broker) {
		startQueue(t, b, 0, longDelay, 0, longDelay, longDelay, longDelay)
		for _, seq := range []uint64{3, 4} {
			_, err := b.client.Cancel(testContext(t), "t", client.CancelTarget{InPartition: true, Sequence: seq})
			check(t, err)
		}
		want(b)
	})
	withBroker(t, dir, 0, want) // as after a restore, the broker has not seen the delays being published
}
