package jvmpeer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"
)

// driver controls a Java program that generates load, through its standard input and output.
type driver struct {
	*processes
	name     string
	requests io.WriteCloser
	replies  *os.File
	lines    *bufio.Reader
}

// drive starts the program.
func (d *driver) drive(name string, client *exec.Cmd) (err error) {
	d.name = name
	d.requests, err = client.StdinPipe()
	if err != nil {
		return err
	}
	var out *os.File
	d.replies, out, err = os.Pipe()
	if err != nil {
		return err
	}
	defer out.Close() // the process has its own descriptor
	client.Stdout, d.lines = out, bufio.NewReader(d.replies)
	return d.start(name, client)
}

// Kill ends every process and waits for it.
func (d *driver) Kill() {
	d.processes.Kill()
	_ = d.replies.Close() // nil if the start failed
}

// call sends one line to the Java program and returns the numbers of its reply.
func (d *driver) call(ctx context.Context, words ...any) ([]uint64, error) {
	interrupt := func() { _ = d.replies.SetReadDeadline(time.Now()) } // a pipe supports deadlines
	defer context.AfterFunc(ctx, interrupt)()
	defer context.AfterFunc(d.alive, interrupt)()
	if _, err := fmt.Fprintln(d.requests, words...); err != nil {
		return nil, errors.Join(context.Cause(d.alive), err)
	}
	line, err := d.lines.ReadString('\n')
	if err != nil {
		return nil, errors.Join(ctx.Err(), context.Cause(d.alive), err)
	}
	rest, ok := strings.CutPrefix(line, "ok")
	if !ok {
		return nil, fmt.Errorf("%s: %s: %s; see %s", d.name, words[0], strings.TrimSpace(line), d.log)
	}
	var numbers []uint64
	for field := range strings.FieldsSeq(rest) {
		n, err := strconv.ParseUint(field, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("%s: %s: %w", d.name, words[0], err)
		}
		numbers = append(numbers, n)
	}
	return numbers, nil
}

// durations converts the nanoseconds of a reply.
func durations(numbers []uint64) []time.Duration {
	list := make([]time.Duration, len(numbers))
	for i, n := range numbers {
		list[i] = time.Duration(n)
	}
	return list
}
