package kafkaimport

import (
	"bytes"
	"hash/crc32"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestFetch_NamesTheLeaderWhoseHistoryWasCompared(t *testing.T) {
	req := fetchRequest([]cursor{{partition: partition{"t", 0}, epoch: 7, offset: 3}})
	if got := req.Topics[0].Partitions[0].CurrentLeaderEpoch; got != 7 {
		t.Errorf("got the epoch %d, want 7", got)
	}
}

func TestFetch_OnlyAQuotaExcusesAnEmptyResponse(t *testing.T) {
	c, cursors := &cluster{name: "Kafka"}, []cursor{{partition: partition{"t", 0}}}
	if got, err := c.readFetch(&kmsg.FetchResponse{ThrottleMillis: 500}, cursors); len(got) > 0 || err != nil {
		t.Errorf("throttled: got %v, %v", got, err)
	}
	if _, err := c.readFetch(new(kmsg.FetchResponse), cursors); err == nil {
		t.Error("an empty response was accepted")
	}
}

func encodeV1(m kmsg.MessageV1) []byte {
	m.Magic = 1
	m.MessageSize = int32(len(m.AppendTo(nil)) - lengthEnd)
	m.CRC = int32(crc32.ChecksumIEEE(m.AppendTo(nil)[magicAt:]))
	return m.AppendTo(nil)
}

func TestBatch_CompressedFormat1HasTheWrappersAppendTime(t *testing.T) {
	inner := encodeV1(kmsg.MessageV1{Timestamp: 5, Value: []byte("v")})
	packed, codec := compressors[kgo.CodecGzip].Compress(new(bytes.Buffer), inner)
	for flag, want := range map[int8]int64{0: 5, appendTimeFlag: 9} {
		b := rawBatch(encodeV1(kmsg.MessageV1{Offset: 40, Attributes: int8(codec) | flag, Timestamp: 9, Value: packed}))
		got, err := b.messages(0)
		if err != nil || len(got) != 1 || got[0].timeMs != want || got[0].attributes&appendTimeFlag != int16(flag) {
			t.Errorf("flag %d: got %+v, %v, want the time %d", flag, got, err, want)
		}
	}
}

func encodeV0(m kmsg.MessageV0) []byte {
	m.MessageSize = int32(len(m.AppendTo(nil)) - lengthEnd)
	m.CRC = int32(crc32.ChecksumIEEE(m.AppendTo(nil)[magicAt:]))
	return m.AppendTo(nil)
}

func TestBatch_Format0MayHaveAnyLZ4HeaderChecksum(t *testing.T) {
	inner := encodeV0(kmsg.MessageV0{Offset: 40, Value: []byte("v")})
	packed, codec := compressors[kgo.CodecLz4].Compress(new(bytes.Buffer), inner)
	for checksum := range 256 {
		packed[6] = byte(checksum)
		got, err := rawBatch(encodeV0(kmsg.MessageV0{Offset: 40, Attributes: int8(codec), Value: packed})).messages(0)
		if err != nil || len(got) != 1 || got[0].offset != 40 || string(got[0].value) != "v" {
			t.Fatalf("checksum %d: got %+v, %v", checksum, got, err)
		}
	}
}
