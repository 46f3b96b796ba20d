package machine

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/bench/internal/child"
)

// probeProcess observes the machine during a turn. It is a process of its own, so that the load generator's garbage
// collector does not delay it. It prints an empty line when it begins, and its result as JSON when its input ends.
type probeProcess struct {
	cmd *exec.Cmd
	in  io.Closer
	out *bufio.Reader
}

// startProbe returns when the probe has begun. The caller must stop the probe.
func startProbe(ctx context.Context, role, arg string) (*probeProcess, error) {
	cmd, err := child.Command(ctx, role, arg)
	if err != nil {
		return nil, err
	}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", role, err)
	}
	p := &probeProcess{cmd: cmd, in: in, out: bufio.NewReader(out)}
	if _, err := p.out.ReadString('\n'); err != nil {
		return nil, fmt.Errorf("start %s: %w", role, errors.Join(err, in.Close(), cmd.Wait()))
	}
	return p, nil
}

// stop ends the probe and decodes its result.
func (p *probeProcess) stop(result any) error {
	if err := errors.Join(p.in.Close(), json.NewDecoder(p.out).Decode(result), p.cmd.Wait()); err != nil {
		return fmt.Errorf("stop a probe: %w", err)
	}
	return nil
}

// watchInput returns a function that tells a probe whether its input has ended.
func watchInput() func() bool {
	var ended atomic.Bool
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // an error also means that the parent is done
		ended.Store(true)
	}()
	return ended.Load
}
