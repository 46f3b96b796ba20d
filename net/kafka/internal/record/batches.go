package record

import "iter"

// HeaderLen is the length in bytes of a Kafka batch without its body.
const HeaderLen = headerLen

// MinBorrowed is the smallest body that is left where it is stored. Copying a smaller one is cheaper.
const MinBorrowed = 4 << 10

// Batches is the encoded Kafka batches of one partition. The zero value is empty.
type Batches struct {
	// Own has the headers and the bodies that were copied.
	Own []byte
	// Borrowed are the other bodies, in order.
	Borrowed      []Body
	borrowedBytes int
}

// Body is a piece that belongs before Batches.Own[at].
type Body struct {
	Piece
	at int
}

// Piece is consecutive bytes of a response: Data, or else InFile bytes of file FD from Offset on.
type Piece struct {
	Data []byte

	InFile, FD int
	Offset     int64
	// Checksum is the CRC-32C that the bytes in the file should have.
	Checksum uint32
}

// Len returns the length in bytes.
func (p *Piece) Len() int { return len(p.Data) + p.InFile }

// Len returns the length in bytes of all batches.
func (b *Batches) Len() int { return len(b.Own) + b.borrowedBytes }

// Pieces yields the batches' bytes in order.
func (b *Batches) Pieces() iter.Seq[Piece] {
	return func(yield func(Piece) bool) {
		start := 0
		for _, body := range b.Borrowed {
			if !yield(Piece{Data: b.Own[start:body.at]}) || !yield(body.Piece) {
				return
			}
			start = body.at
		}
		if start < len(b.Own) {
			yield(Piece{Data: b.Own[start:]})
		}
	}
}

func (b *Batches) borrow(body Piece) {
	b.Borrowed = append(b.Borrowed, Body{body, len(b.Own)})
	b.borrowedBytes += body.Len()
}
