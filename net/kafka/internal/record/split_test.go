package record

import (
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
)

func TestSplit_KeepsEveryMessageAndStaysWithinItsPlan(t *testing.T) {
	var splitter Splitter
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var b batch.Builder
		var delays []uint32
		for range 2 + random.IntN(40) {
			m := batch.Message{
				Value:  make([]byte, []int{0, 30, 2000}[random.IntN(3)]),
				TimeMs: []int64{0, 0, 1e12, math.MinInt64 / 2}[random.IntN(4)],
			}
			if seed%2 == 0 && random.IntN(3) == 0 {
				m.Headers = m.Headers.With(nil, batch.TagHeader, fmt.Appendf(nil, "%200d", random.IntN(3)))
			}
			if seed%3 == 0 && random.IntN(3) == 0 {
				m.Headers = m.Headers.With(nil, "trace", nil)
			}
			delay := random.Uint32N(3)
			if random.IntN(4) > 0 && len(delays) > 0 {
				delay = delays[len(delays)-1]
			}
			if delay > 0 {
				m.Headers = m.Headers.With(nil, batch.DelayHeader, fmt.Append(nil, delay))
			}
			delays = append(delays, delay)
			b.Add(&m)
		}
		var sent, got []string
		for i, m := range b.Messages() {
			sent = append(sent, fmt.Sprint(m.TimeMs, len(m.Value), string(m.Headers), delays[i]))
		}
		h, body := b.Body()
		p := ProducedBatch{Header: h}
		var err error
		value := slices.Concat(make([]byte, batch.HeaderLen), body)
		p.Adopted, err = batch.Adopt(value, crc32.Checksum(body, castagnoli), &p.Header, limits, nil)
		if err != nil {
			t.Fatal(err)
		}
		if p.HasScheduleHeaders != (slices.Max(delays) > 0) {
			t.Fatalf("seed %d: HasScheduleHeaders is %v for the delays %v", seed, p.HasScheduleHeaders, delays)
		}
		plan, err := Scheduler{}.Plan(&p)
		if want := len(slices.Compact(delays)); err != nil || plan.PartCount != want {
			t.Fatalf("seed %d: %d parts, want %d: %v", seed, plan.PartCount, want, err)
		}
		size := 0
		err = splitter.Split(&plan, b.Finish(nil, batch.Codec(seed%5)), nil, nil, func(part []byte, s batch.Schedule) {
			h, err := batch.ValidateStored(part, nil)
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			size += partOverheadBytes + h.TagsLen + h.RawLen
			var m batch.Message
			for body, _ := batch.Inflate(part, nil); len(body) > 0; {
				body = body[batch.NextMessage(body, &h, &m):]
				got = append(got, fmt.Sprint(m.TimeMs, len(m.Value), string(m.Headers), s.DelayMs))
			}
		})
		if err != nil || !slices.Equal(got, sent) || (plan.PartCount > 1 && size > plan.MaxBytes) {
			t.Fatalf("seed %d: %d of %d bytes, %v\ngot  %v\nwant %v", seed, size, plan.MaxBytes, err, got, sent)
		}
	}
}

func BenchmarkSchedule(b *testing.B) {
	const count = 1000
	with := func(name string, value int) batch.Headers {
		return batch.Headers(nil).With(nil, name, fmt.Append(nil, value))
	}
	for name, headersOf := range map[string]func(int) batch.Headers{
		"no headers":    func(int) batch.Headers { return nil },
		"other headers": func(i int) batch.Headers { return with("traceparent", 1e15+i) },
		"ids":           func(i int) batch.Headers { return with(batch.IDHeader, 1e15+i) },
		"one delay":     func(int) batch.Headers { return with(batch.DelayHeader, 60_000) },
		"all differ":    func(i int) batch.Headers { return with(batch.DelayHeader, 60_000+i) },
	} {
		var builder batch.Builder
		for i := range count {
			builder.Add(&batch.Message{Value: make([]byte, 100), TimeMs: 1e12 + int64(i/100), Headers: headersOf(i)})
		}
		h, body := builder.Body()
		sent, buf := appendBatch(nil, 1, epochAndAppendTime{}, &h, body), make([]byte, 0, 1<<20)
		records := slices.Clone(sent)
		b.Run(name, func(b *testing.B) {
			var splitter Splitter
			for b.Loop() {
				var p ProducedBatch
				var plan Plan
				copy(records, sent[:headerLen])
				err := p.VerifyAndConvert(records, limits, nil)
				if err == nil && p.HasScheduleHeaders {
					plan, err = Scheduler{}.Plan(&p)
				}
				if plan.PartCount > 1 {
					err = splitter.Split(&plan, p.Batch, buf, nil, func([]byte, batch.Schedule) {})
				}
				if err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*count), "ns/record")
		})
	}
}
