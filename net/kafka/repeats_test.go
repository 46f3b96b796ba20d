package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

func TestRepeats_AreAllStoredAndReadOnce(t *testing.T) {
	c := startBroker(t, Options{}).dial()
	c.create("t", 2)
	c.create("u", 1)
	produce, fetch, offsets := produceRequest("", 0, nil), fetchRequest(""), offsetRequest("", 0)
	produce.Topics, fetch.Topics, offsets.Topics = nil, nil, nil
	for _, entry := range []struct {
		topic     string
		partition int32
		values    []string
		offset    int64
	}{
		{"t", 0, []string{"a"}, 9}, {"u", 0, []string{"b"}, 0}, {"t", 1, []string{"c"}, 0}, {"t", 0, []string{"d", "e"}, 0},
	} {
		p := produceRequest(entry.topic, entry.partition, encode("none", values(entry.values...))).Topics[0]
		f, o := fetchRequest(entry.topic, entry.offset).Topics[0], offsetRequest(entry.topic, latestOffsetQuery).Topics[0]
		f.Partitions[0].Partition, o.Partitions[0].Partition = entry.partition, entry.partition
		produce.Topics, fetch.Topics = append(produce.Topics, p), append(fetch.Topics, f)
		offsets.Topics = append(offsets.Topics, o)
	}
	if got := ask[*kmsg.ProduceResponse](c, produce).Topics; len(got) != 3 || got[2].Partitions[1].BaseOffset != 1 {
		t.Fatalf("Produce: %+v", got)
	}
	var stored string
	fetched := ask[*kmsg.FetchResponse](c, fetch).Topics
	for _, topic := range fetched {
		for _, p := range topic.Partitions {
			for _, m := range decode(t, p.RecordBatches) {
				stored += string(m.value)
			}
			stored += ","
		}
	}
	if len(fetched) != 2 || stored != "ade,c,b," {
		t.Errorf("Fetch: %q in %d topics", stored, len(fetched))
	}
	got := ask[*kmsg.ListOffsetsResponse](c, offsets).Topics
	p := got[0].Partitions
	if len(got) != 2 || len(p) != 2 || p[0].ErrorCode != api.ErrInvalidRequest || p[1].Offset != 1 {
		t.Errorf("ListOffsets: %+v", got)
	}
}
