package batch

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestSmallVarint_AgreesWithReadVarintOnEveryInput(t *testing.T) {
	var b [4]byte
	for word := uint32(1 << 24); word < 2<<24; word++ {
		binary.LittleEndian.PutUint32(b[:], word)
		want, wantN := readVarint(b[:3], 0)
		if want < 0 || wantN < 0 {
			want, wantN = -1, 0
		}
		if got, n := smallVarint(word); int64(got) != want || n != wantN {
			t.Fatalf("%x: %d in %d bytes, want %d in %d", b, got, n, want, wantN)
		}
	}
}

func oneOf[T any](rng *rand.Rand, choices ...T) T { return choices[rng.IntN(len(choices))] }

// mutatedMessage encodes a message whose fields lie around the bounds of the fast path, and sometimes damages it.
// It usually has the given headers.
func mutatedMessage(rng *rand.Rand, index int, headers Headers) []byte {
	field := func() []byte {
		if rng.IntN(100) == 0 {
			return make([]byte, oneOf(rng, 8191, 8192, MaxKeyLen, MaxKeyLen+1))
		}
		return oneOf(rng, nil, []byte{}, []byte{1}, make([]byte, 63), make([]byte, 64), make([]byte, 100))
	}
	mutate := func(b []byte) []byte {
		if len(b) == 0 {
			return b
		}
		at := oneOf(rng, rng.IntN(min(len(b), 12)), rng.IntN(len(b)), len(b)-1)
		switch rng.IntN(20) {
		case 0, 1:
			b[at] = oneOf(rng, 0, 1, 2, 0x7f, 0x80, 0x81, b[at]+2, b[at]-2, byte(rng.Uint32()))
		case 2:
			return slices.Replace(b, at, at+1, b[at]|0x80, 0) // a longer form of the same varint
		case 3:
			return b[:at]
		}
		return b
	}
	b := binary.AppendVarint([]byte{0}, oneOf[int64](rng, 0, 1, 63, 64, 8191, 8192, 1<<20-1, 1<<20, -1))
	b = appendBytes(appendBytes(binary.AppendVarint(b, int64(index)), field()), field())
	switch n := rng.IntN(20); {
	case n < 6:
		count := 1 + rng.IntN(2)
		list := AppendHeaderCount(nil, count)
		for range count {
			list = AppendHeader(list, oneOf(rng, "name", "name", "", "\xff", "é", DelayHeader, TagHeader), field())
		}
		b = append(b, mutate(list)...)
	case n == 6, headers == nil:
		b = append(b, 0)
	default:
		b = append(b, headers...)
	}
	return mutate(appendBytes(nil, mutate(b)))
}

func TestSkimMessages_PassesOnlyWhatTheGeneralDecoderAccepts(t *testing.T) {
	checkSkimming(t, nil)
	checkSkimming(t, Headers(nil).With(nil, DelayHeader, []byte{0}))
}

func checkSkimming(t *testing.T, headers Headers) {
	rng, skimmed := rand.New(rand.NewPCG(3, 4)), 0
	for range 150_000 {
		first, maxKey := oneOf(rng, 1, 62, 8190), oneOf(rng, 0, 63, MaxKeyLen, MaxKeyLen)
		var body []byte
		for i := range 1 + rng.IntN(4) {
			body = append(body, mutatedMessage(rng, first+i, headers)...)
		}
		got := Header{Count: first + rng.IntN(6), BaseTimeMs: oneOf[int64](rng, -1, 1e12, math.MaxInt64), MaxTimeMs: 9}
		want := got
		rest, next := got.skimMessages(slices.Clip(body), first, maxKey, true, headers)
		for i := first; i < next; i++ {
			var m Message
			n, index := decodeAny(body, &want, &m)
			_, err := m.check(maxKey, unboundedHeaders)
			found, _ := m.Headers.check(boundedHeaders)
			allowed := slices.Equal(m.Headers, headers) ||
				(headers == nil && !found.hasReservedName && m.Headers.WithinLimits())
			if err != nil || n == 0 || index != int64(i) || !allowed {
				t.Fatalf("message %d was passed: %x", i, body)
			}
			want.PayloadLen += len(m.Key) + len(m.Value)
			want.MaxTimeMs = max(want.MaxTimeMs, m.TimeMs)
			body = body[n:]
			skimmed++
		}
		if got != want || len(rest) != len(body) || next > want.Count {
			t.Fatalf("%+v with %d bytes left at message %d, want %+v with %d", got, len(rest), next, want, len(body))
		}
	}
	if skimmed < 20_000 {
		t.Fatalf("only %d messages took the fast path", skimmed)
	}
}
