package shard

import "testing"

func TestQueueUsage_RefusesTheLargestHoldersAndStaysBounded(t *testing.T) {
	t.Parallel()
	const quiet = 60_000
	for _, c := range []struct{ topics, size int }{
		{1, 1000}, {1, 16 << 20}, {12, 128 << 10}, {100, 16 << 20}, {10_000, 1000}, {10_000, 1 << 20},
	} {
		u := newQueueUsage(0, nil, nil)
		b := new(pubBatch)
		var spans []topicRequestSpan
		for admitted := true; admitted; {
			admitted = false
			for topic := range uint16(c.topics) {
				if u.admits(topic, c.size) {
					b.topicSpans, b.queuedBytes = []topicRequestSpan{{topic: topic, queuedBytes: int32(c.size)}}, int64(c.size)
					u.addBatch(b)
					spans, admitted = append(spans, b.topicSpans[0]), true
				}
			}
		}
		if total := u.total.Used(); total <= maxQueuedBytes || total > maxQueuedBytesForLightTopics {
			t.Errorf("%+v: %d bytes are queued", c, total)
		}
		if !u.admits(quiet, maxLightTopicBytes) {
			t.Errorf("%+v: a light publish is refused", c)
		}
		if c.size < 1<<20 && !u.admits(quiet, 16<<20) {
			t.Errorf("%+v: an idle topic's large publish is refused", c)
		}
		for i := range spans {
			u.removeSpan(&spans[i])
			u.removeBatch(b)
		}
		if u.total.Used() != 0 || u.queuedTopicCount.Load() != 0 {
			t.Errorf("%+v: %d bytes of %d topics remain", c, u.total.Used(), u.queuedTopicCount.Load())
		}
	}
}

func TestQueueUsage_BoundsLightTopicsToo(t *testing.T) {
	t.Parallel()
	u := newQueueUsage(0, nil, nil)
	for topic := range uint16(10_000) {
		if u.admits(topic, maxLightTopicBytes) {
			u.addBatch(&pubBatch{topicSpans: []topicRequestSpan{{topic: topic, queuedBytes: maxLightTopicBytes}}, queuedBytes: maxLightTopicBytes})
		}
	}
	if total := u.total.Used(); total > maxQueuedBytesForLightTopics+maxLightTopicBytes {
		t.Errorf("%d bytes are queued", total)
	}
}
