package batch

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"testing"
)

func TestShortMessages_HaveTheGeneralEncoding(t *testing.T) {
	keys := [][]byte{nil, {}, make([]byte, 63), make([]byte, 64), make([]byte, 255)}
	for _, count := range []int{0, 63, 64, maxShort, maxShort + 1} {
		for _, key := range keys {
			for _, size := range []int{0, 1, 50, 57, 58, 59, 63, 64, 100, 7925, 8180, 8181, 8192} {
				value := bytes.Repeat([]byte{7}, size)
				short := Builder{header: Header{Count: count}, body: make([]byte, 0, 16<<10)}
				general := Builder{header: Header{Count: count}} // without a buffer
				short.AddPlain(key, value)
				general.AddPlain(key, value)
				if !reflect.DeepEqual(short, general) {
					t.Fatalf("message %d with a key of %d and a value of %d bytes differs", count, len(key), size)
				}
			}
		}
	}
}

func TestShortMessages_DecodeLikeAnyOtherEvenIfDamaged(t *testing.T) {
	rng, accepted := rand.New(rand.NewPCG(1, 2)), 0
	for range 100_000 {
		b := Builder{header: Header{Count: rng.IntN(200)}}
		b.AddPlain([][]byte{nil, {}, make([]byte, 70)}[rng.IntN(3)], make([]byte, rng.IntN(80)))
		body := append(b.body, make([]byte, rng.IntN(3))...)
		for range rng.IntN(3) {
			body[rng.IntN(min(len(body), 10))] = []byte{0, 1, 2, 0x7f, 0x80, 0x81, byte(rng.Uint32())}[rng.IntN(7)]
		}
		var got, want Message
		n, index := decodeShort(body, &got)
		if n == 0 {
			continue
		}
		accepted++
		wantN, wantIndex := decodeAny(body, new(Header), &want)
		if n != wantN || int64(index) != wantIndex || !reflect.DeepEqual(got, want) {
			t.Fatalf("%x: got %+v, want %+v", body, got, want)
		}
	}
	if accepted < 10_000 {
		t.Fatalf("only %d messages were short", accepted)
	}
}

func TestNextRun_YieldsWhatNextDoesAndVerifiesBothChecksums(t *testing.T) {
	for _, codec := range codecs {
		value := build(t, codec, sample()...)
		var whole, each Scanner
		whole.Reset(record(7, flagBatch, "", value))
		each.Reset(record(7, flagBatch, "", value))
		run, size := whole.NextRun(), 0
		s := run.Scanner()
		for ; each.Next(); size += each.Size {
			if !s.Next() || !reflect.DeepEqual(s.Stored, each.Stored) {
				t.Fatalf("%v: got %+v, want %+v", codec, s.Stored, each.Stored)
			}
		}
		if s.Next() || s.Err() != nil || run.Count() != len(sample()) || run.Size() != size {
			t.Fatalf("%v: %d messages of %d bytes, %v", codec, run.Count(), run.Size(), s.Err())
		}
		run.Release()

		badRecord := record(7, flagBatch, "", value)
		badRecord[recordHeaderLen-8]++
		value[len(value)-1]++
		for _, damaged := range [][]byte{badRecord, record(7, flagBatch, "", value)} {
			whole.Reset(damaged)
			if whole.NextRun() != nil || whole.Next() || whole.Err() == nil {
				t.Fatalf("%v: a damaged record was accepted", codec)
			}
		}
	}
}
