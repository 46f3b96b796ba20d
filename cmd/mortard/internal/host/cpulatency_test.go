package host

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"os"
	"testing"
)

// latencyRequest is a request to the kernel, as long as it is open.
type latencyRequest struct {
	bytes.Buffer
	open *int
}

func (r *latencyRequest) Close() error { *r.open--; return nil }

func TestLatencyKeeper_AsksWhileTheBrokerIsBusyOnly(t *testing.T) {
	open, asked := 0, 0
	k := &latencyKeeper{micros: 7, log: slog.New(slog.DiscardHandler)}
	var last *latencyRequest
	k.open = func() (io.WriteCloser, error) {
		open, asked = open+1, asked+1
		last = &latencyRequest{open: &open}
		return last, nil
	}
	if err := k.hold(); err != nil || open != 1 || (!bytes.Equal(last.Bytes(), []byte{7, 0, 0, 0}) && !bytes.Equal(last.Bytes(), []byte{0, 0, 0, 7})) {
		t.Fatalf("asked for % x, %d times: %v", last.Bytes(), open, err)
	}
	switches := int64(0)
	tick := func(n int64, times int) {
		for range times {
			switches += n
			k.tick(switches)
		}
	}
	for _, step := range []struct {
		what  string
		waits int64
		ticks int
		open  int
		asked int
	}{
		{"under load", busySwitches, 100, 1, 1},
		{"for a moment without", 0, quietTicks - 1, 1, 1},
		{"under load again", busySwitches, 1, 1, 1},
		{"idle", busySwitches - 1, quietTicks, 0, 1},
		{"still idle", 0, 100, 0, 1},
		{"busy after that", 10 * busySwitches, 2, 1, 2},
	} {
		tick(step.waits, step.ticks)
		if open != step.open || asked != step.asked {
			t.Errorf("%s: %d requests are open, %d were made", step.what, open, asked)
		}
	}
	k.release()
	k.release()
	if open != 0 {
		t.Errorf("%d requests are open after the end", open)
	}
}

func TestLatencyKeeper_GoesOnWhereTheSystemRefuses(t *testing.T) {
	k := &latencyKeeper{log: slog.New(slog.DiscardHandler), open: func() (io.WriteCloser, error) { return nil, os.ErrPermission }}
	if err := k.hold(); !errors.Is(err, os.ErrPermission) {
		t.Errorf("error %v", err)
	}
	for i := range int64(20) {
		k.tick(i * busySwitches)
	}
	k.release()
}
