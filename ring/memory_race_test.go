//go:build race

package ring

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"weak"
)

// raceChildVariable is set in a child process, which may fail with a race.
const raceChildVariable = "MORTARMQ_TEST_SLAB_CHILD"

// slabKinds has the size of a small slab, of a piece of a huge page, and of a whole one.
var slabKinds = []int{MinSlab, minPieceBytes, hugePageSize}

func TestRaceDetector_ReportsTheUseOfASlabWithoutAReference(t *testing.T) {
	for _, size := range slabKinds {
		for _, retained := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d bytes, retained %t", size, retained), func(t *testing.T) {
				if os.Getenv(raceChildVariable) != "" {
					t.Log(readDuringRelease(slab(t, NewPool(MaxSlab), size), retained))
					return
				}
				child := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
				child.Env = append(os.Environ(), raceChildVariable+"=1", "GORACE=atexit_sleep_ms=0")
				out, err := child.CombinedOutput()
				reported := strings.Contains(string(out), "DATA RACE") && strings.Contains(string(out), "ring.poison")
				if retained && err != nil {
					t.Errorf("a correct use failed: %v\n%s", err, out)
				}
				if !retained && !reported {
					t.Errorf("the race with the release was not reported: %v\n%s", err, out)
				}
			})
		}
	}
}

// readDuringRelease releases s, and returns the byte that another goroutine has read from it meanwhile.
func readDuringRelease(s *Slab, retained bool) byte {
	mem, read := s.Bytes(), make(chan byte)
	if retained {
		s.Retain()
	}
	go func() {
		last := mem[len(mem)-1]
		if retained {
			s.Release()
		}
		read <- last
	}()
	s.Release()
	return <-read
}

// The detector reports nothing within one goroutine, so there the contents must show the mistake.
func TestRaceDetector_ReleasedSlabsArePoisoned(t *testing.T) {
	p := NewPool(MaxSlab)
	p.Retire()
	for _, size := range slabKinds {
		s := slab(t, p, size)
		mem := s.Bytes()
		s.Release()
		if n := bytes.Count(mem, []byte{poisonByte}); n != size {
			t.Errorf("%d of %d bytes are poisoned", n, size)
		}
	}
}

func TestRaceDetector_OnlyFreedSlabsAreCollected(t *testing.T) {
	p := NewPool(MaxSlab)
	p.Retire()
	abandoned := weak.Make(&slab(t, p, MinSlab).Bytes()[0])
	s := slab(t, p, MinSlab)
	freed := weak.Make(&s.Bytes()[0])
	s.Release()
	runtime.GC()
	if abandoned.Value() == nil {
		t.Error("a slab that the kernel may still use was collected")
	}
	if freed.Value() != nil {
		t.Error("a freed slab was kept")
	}
}
