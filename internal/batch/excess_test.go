package batch

import (
	"bytes"
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func adoptHeaders(headers Headers) (value []byte, folded bool, err error) {
	var b Builder
	b.Add(&Message{Value: []byte("v"), Headers: headers})
	h, body := b.Body()
	value = append(make([]byte, HeaderLen), body...)
	a, err := Adopt(value, crc32.Checksum(body, castagnoli), &h, Limits{}, nil)
	return a.Batch, a.HasExcessHeaders, err
}

func TestAdopt_FoldsExcessHeadersReversibly(t *testing.T) {
	for seed := range uint64(60) {
		random := rand.New(rand.NewPCG(seed, 0))
		count := []int{1, 6, MaxHeaders + 50}[seed%3]
		sent := AppendHeaderCount(nil, count+1)
		for i := range count {
			size := random.IntN(20)
			if random.IntN(count) < 3 && seed%2 == 0 {
				size = MaxHeadersLen - random.IntN(60)
			}
			sent = AppendHeader(sent, strconv.Itoa(i), make([]byte, size))
		}
		sent = AppendHeader(sent, TagHeader, []byte("eu"))
		over := Headers(sent).checkLimits() != nil
		value, folded, err := adoptHeaders(sent)
		if err != nil || folded != over {
			t.Fatalf("seed %d: folded %t, %v", seed, folded, err)
		}
		h, err := ValidateStored(value, nil)
		if _, native := Validate(value, nil); err != nil || over != (native != nil) {
			t.Fatalf("seed %d: stored: %v; as a native publish: %v", seed, err, native)
		}
		var m Message
		NextMessage(value[HeaderLen+h.TagsLen:], &h, &m)
		var visible Headers
		for name, value := range m.Headers.All() {
			visible = visible.With(nil, string(name), value)
		}
		if found, err := visible.check(boundedHeaders); err != nil || string(found.tag) != "eu" {
			t.Errorf("seed %d: native clients see the tag %q, %v", seed, found.tag, err)
		}
		if !bytes.Equal(m.Headers.Unfold(), sent) {
			t.Errorf("seed %d: the headers do not unfold to what was sent", seed)
		}
		added := m.Headers.With(nil, KeyHeader, []byte("k"))
		if _, err := added.check(foldedHeaders); err != nil || string(added.Get(KeyHeader)) != "k" {
			t.Errorf("seed %d: after adding a header: %v", seed, err)
		}
	}
}

func TestAdopt_RefusesHeadersThatAreAlreadyFolded(t *testing.T) {
	folded := Headers(nil).With(nil, "trace", make([]byte, MaxHeadersLen)).fold()
	if _, _, err := adoptHeaders(folded); !errors.Is(err, protocol.CodeBadBatch) {
		t.Errorf("got %v", err)
	}
	for cut := 2; cut < 12; cut++ {
		if _, err := folded[:cut].check(foldedHeaders); err == nil {
			t.Errorf("the first %d bytes of a folded list are valid", cut)
		}
	}
}
