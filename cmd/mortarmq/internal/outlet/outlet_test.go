package outlet

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

// flushes returns its errors in turn, and then succeeds.
type flushes []error

func (f *flushes) Sync() (err error) {
	if len(*f) > 0 {
		err, *f = (*f)[0], (*f)[1:]
	}
	return err
}

func TestOutlet_AFileTakesOnlyWhatIsFlushed(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "out"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	o, lost := New(file), errors.New("the disk has failed")
	o.buffer.(*flushedBuffer).file = &flushes{nil, lost}
	for i, want := range []error{nil, lost, lost} {
		if _, err := io.WriteString(o, "job\n"); err != nil {
			t.Fatal(err)
		}
		if taken, err := o.Taken(); taken != 4 || !errors.Is(err, want) {
			t.Errorf("after write %d, %d bytes are taken: %v", i+1, taken, err)
		}
	}
}
