package peer

import (
	"bytes"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// poisonedPieces is a scattered payload that overwrites its memory when it is released.
type poisonedPieces struct {
	owner
	memory     []byte
	pieceBytes int
}

func (p *poisonedPieces) PayloadLen() int { return len(p.memory) }

func (p *poisonedPieces) AppendPieces(dst [][]byte) [][]byte {
	return slices.AppendSeq(dst, slices.Chunk(p.memory, p.pieceBytes))
}

func (p *poisonedPieces) Release() {
	clear(p.memory)
	p.owner.Release()
}

func TestScattered_ArrivesWholeAndInOrderAmongOtherRounds(t *testing.T) {
	withAndWithoutTLS(t, func(t *testing.T, change func(o *Options)) {
		nodes := newNodes(t, 2, change)
		waitConnected(t, nodes)
		a, b := nodes[0], nodes[1]
		all := randomBytes(3 << 20)
		// The smallest could be written directly, and the next has more pieces than one writev takes.
		shapes := []struct{ size, pieceBytes int }{{100, 24}, {100_000, 7}, {len(all), 65_000}, {1, 1}}
		var payloads []*poisonedPieces
		for i, shape := range shapes {
			p := &poisonedPieces{memory: slices.Clone(all[:shape.size]), pieceBytes: shape.pieceBytes}
			payloads = append(payloads, p)
			scattered, plain := appendAt(2*i+1), appendAt(2*i+2)
			if !a.AppendScattered(b.id, &scattered, p) || !a.Append(b.id, &plain, all[:shape.size], nil) {
				t.Fatalf("a round of %d bytes was refused", shape.size)
			}
		}
		for i, got := range b.rec.wait(t, "APPEND", 2*len(shapes), func(e *event) bool { return e.what == "APPEND" }) {
			if got.append != appendAt(i+1) || !bytes.Equal(got.payload, all[:shapes[i/2].size]) {
				t.Errorf("round %d arrives as %+v with %d bytes", i+1, got.append, len(got.payload))
			}
		}
		for _, p := range payloads {
			await.Equal(t, "the release", 1, p.released.Load)
		}
	})
}

func TestScattered_IsReleasedOnceIfItsConnectionEndsAndNeverIfRefused(t *testing.T) {
	nodes := newNodes(t, 2, nil)
	waitConnected(t, nodes)
	a, b := nodes[0], nodes[1]
	var queued []*poisonedPieces
	for i := range 20 {
		p, f := &poisonedPieces{memory: randomBytes(1 << 20), pieceBytes: 65_000}, appendAt(i+1)
		if !a.AppendScattered(b.id, &f, p) {
			t.Fatalf("round %d was refused", i+1)
		}
		queued = append(queued, p)
	}
	if err := a.Close(); err != nil {
		t.Fatal(err)
	}
	for i, p := range queued {
		if n := p.released.Load(); n != 1 {
			t.Errorf("round %d was released %d times", i+1, n)
		}
	}
	late, f := &poisonedPieces{memory: []byte{1}, pieceBytes: 1}, appendAt(21)
	if a.AppendScattered(b.id, &f, late) || late.released.Load() != 0 {
		t.Error("a closed transport took a round")
	}
}
