package messages

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

func TestPubBatch_KeepsTheOrderAndSendsBeforeItReads(t *testing.T) {
	var sent [][]int // the sizes of the values
	var refusal error
	b := newPubBatch(func(records []client.Record) error {
		var sizes []int
		for _, m := range records {
			sizes = append(sizes, len(m.Value))
		}
		sent = append(sent, sizes)
		return refusal
	})
	input := b.flushingReader(strings.NewReader("more"))
	for _, size := range []int{1, 2, pubBatchBytes + 1, 3, pubBatchBytes - 2} {
		if err := b.add(client.Record{Value: make([]byte, size)}); err != nil {
			t.Fatal(err)
		}
	}
	refusal = errors.New("refused")
	if _, err := input.Read(make([]byte, 1)); !errors.Is(err, refusal) {
		t.Errorf("Read: %v", err)
	}
	if err := b.add(client.Record{}); !errors.Is(err, refusal) || !errors.Is(b.flush(), refusal) {
		t.Errorf("after a refusal: %v", err)
	}
	want := [][]int{{1, 2}, {pubBatchBytes + 1}, {3}, {pubBatchBytes - 2}}
	if !slices.EqualFunc(sent, want, slices.Equal) {
		t.Errorf("got %v, want %v", sent, want)
	}
}
