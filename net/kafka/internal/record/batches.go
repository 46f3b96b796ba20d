package record

import "iter"

// HeaderLen is the length in bytes of a Kafka batch without its body.
const HeaderLen = headerLen

// MinBorrowedBodyLen is the size in bytes of the smallest batch body that Encoder refers to in place. Copying a smaller
// body is cheaper.
const MinBorrowedBodyLen = 4 << 10

// Batches is the encoded Kafka batches of one partition. The zero value is empty.
type Batches struct {
	// OwnedBytes holds the batches' headers, and the bodies that were copied.
	OwnedBytes []byte
	// BorrowedBodies lists, in order, the bodies that were not copied and remain in the engine's memory or in a file.
	BorrowedBodies []BorrowedBody
	borrowedBytes  int
}

// BorrowedBody is a batch body that was not copied. In the response it is inserted before Batches.OwnedBytes[insertAt].
type BorrowedBody struct {
	Piece
	insertAt int
}

// Piece is a contiguous part of a response. Its bytes are either in memory or in a file. Data holds those in memory.
// For a file, FD is its descriptor, and FileOffset and FileLen are the position and length of the bytes.
type Piece struct {
	Data []byte

	FileLen, FD int
	FileOffset  int64
	// Checksum is the CRC-32C that the bytes in the file should have.
	Checksum uint32
}

// Len returns the length in bytes.
func (p *Piece) Len() int { return len(p.Data) + p.FileLen }

// Len returns the length in bytes of all batches.
func (b *Batches) Len() int { return len(b.OwnedBytes) + b.borrowedBytes }

// Pieces yields the batches' bytes in order.
func (b *Batches) Pieces() iter.Seq[Piece] {
	return func(yield func(Piece) bool) {
		start := 0
		for _, body := range b.BorrowedBodies {
			if !yield(Piece{Data: b.OwnedBytes[start:body.insertAt]}) || !yield(body.Piece) {
				return
			}
			start = body.insertAt
		}
		if start < len(b.OwnedBytes) {
			yield(Piece{Data: b.OwnedBytes[start:]})
		}
	}
}

func (b *Batches) borrow(body Piece) {
	b.BorrowedBodies = append(b.BorrowedBodies, BorrowedBody{body, len(b.OwnedBytes)})
	b.borrowedBytes += body.Len()
}
