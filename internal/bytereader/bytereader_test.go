package bytereader

import "testing"

func TestReader_ReadsBigEndianWithoutAllocating(t *testing.T) {
	input := []byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17}
	allocations := testing.AllocsPerRun(10, func() {
		r := Reader{Rest: input}
		if r.U8() != 1 || r.U16() != 0x0203 || r.U32() != 0x04050607 || r.U64() != 0x08090a0b0c0d0e0f {
			t.Error("an integer is wrong")
		}
		if b := r.Take(1); b[0] != 16 || cap(b) != 1 || len(r.Rest) != 1 || r.Bad {
			t.Error("Take did not return exactly the next byte")
		}
	})
	if allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}

func TestReader_KeepsTheFirstFailure(t *testing.T) {
	r := Reader{Rest: []byte{1, 2, 3}}
	if r.U64() != 0 || r.U8() != 0 || r.U32() != 0 || !r.Bad || r.Missing != 5 || len(r.Rest) != 3 {
		t.Errorf("after reading past the end: %+v", r)
	}
	r = Reader{Rest: []byte{1}}
	if r.Take(-1) != nil || !r.Bad {
		t.Errorf("after a negative length: %+v", r)
	}
}
