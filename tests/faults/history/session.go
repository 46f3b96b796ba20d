package history

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

const (
	// absent stands for an empty field of a line.
	absent = "-"
	// maxQueuedLines is more than a run ever sends to one driver, so that a frozen one blocks nobody.
	maxQueuedLines = 1 << 14
)

// session is one life of a driver process.
type session struct {
	*site.Process
	name    string
	driver  *driver
	started check.Time
	ready   chan struct{}
	lines   chan string
	// jobs are by token, and guarded by the recorder.
	jobs map[string]*check.Job
}

// listener gets the lines of a session other than ready and alive, split into fields.
type listener func(s *session, fields []string) error

// sessions starts the driver processes of a run, and ends them.
type sessions struct {
	ctx  context.Context
	site *deployment
	rec  *recorder

	mu      sync.Mutex
	all     []*session
	closed  bool
	readers sync.WaitGroup
}

// start starts a driver. If that fails, it records an incident and returns a session that does nothing.
func (ss *sessions) start(name, role, group string, c clientPlan, listen listener, options ...string) *session {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	s := &session{
		name: fmt.Sprintf("%s.%d-%s", name, len(ss.all), c.driver.name), driver: c.driver, started: ss.rec.now(),
		ready: make(chan struct{}), lines: make(chan string, maxQueuedLines), jobs: map[string]*check.Job{},
	}
	if ss.closed {
		return s
	}
	g := ss.site.groups[0]
	servers := g.addrs(c.driver.port)
	if c.viaFollower {
		servers = []string{g.follower(c.driver.port)}
	}
	args := slices.Concat([]string{
		role, "server=" + strings.Join(servers, ","), "topic=" + topic, "group=" + group,
		"mortarmq=" + ss.site.programs.path("mortarmq"),
	}, c.arguments(), options, ss.site.security.driverOptions(cmp.Or(c.user, name)))
	ss.rec.log.Printf("starting %s: %s", s.name, strings.Join(args, " "))
	if err := ss.launch(s, args, &pulse{rec: ss.rec, name: s.name, group: group}, listen); err != nil {
		ss.rec.incident(check.Broken, fmt.Errorf("starting %s: %w", s.name, err))
	}
	ss.all = append(ss.all, s)
	return s
}

func (ss *sessions) launch(s *session, args []string, alive *pulse, listen listener) error {
	cmd, err := s.driver.command(context.WithoutCancel(ss.ctx), ss.site.programs, s.driver.name)
	if err != nil {
		return err
	}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	stdout, childEnd, err := os.Pipe() // unlike StdoutPipe, it can be read to its end after the process has gone
	if err != nil {
		return err
	}
	defer childEnd.Close()
	cmd.Args, cmd.Stdout = append(cmd.Args, args...), childEnd
	s.Process, err = site.StartProcess(cmd, filepath.Join(ss.site.Dir, s.name+".log"))
	if err != nil {
		return errors.Join(err, stdout.Close())
	}
	go s.write(stdin)
	ss.readers.Go(func() {
		defer stdout.Close()
		err := s.read(stdout, alive, listen)
		if err == nil {
			<-s.Exited()
			err = s.Crashed()
		}
		if err != nil {
			ss.rec.incident(check.Broken, fmt.Errorf("%s: %w", s.name, err))
		}
	})
	return nil
}

// killAll kills all drivers, and lets no more start.
func (ss *sessions) killAll() {
	ss.mu.Lock()
	ss.closed = true
	ss.mu.Unlock()
	for _, s := range ss.all {
		s.Kill()
	}
}

// awaitReady waits for the drivers that have been started.
func (ss *sessions) awaitReady(ctx context.Context) error {
	ss.mu.Lock()
	all := slices.Clone(ss.all)
	ss.mu.Unlock()
	for _, s := range all {
		if err := s.awaitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *session) awaitReady(ctx context.Context) error {
	if s.Process == nil {
		return fmt.Errorf("%s did not start", s.name)
	}
	select {
	case <-s.ready:
		return nil
	case <-s.Exited():
		return s.Crashed()
	case <-ctx.Done():
		return fmt.Errorf("waiting for %s: %w", s.name, context.Cause(ctx))
	}
}

func (s *session) say(fields ...string) {
	for i, f := range fields {
		if f == "" {
			fields[i] = absent
		}
	}
	select {
	case s.lines <- strings.Join(fields, " ") + "\n":
	default: // it takes a redelivery loop, which the run reports as stuck
	}
}

// stop has a worker finish its jobs and leave.
func (s *session) stop() {
	if s.Process != nil {
		s.Dismiss()
		s.say("stop")
	}
}

func (s *session) write(w io.Writer) {
	for {
		select {
		case line := <-s.lines:
			_, _ = io.WriteString(w, line) // the reader notices if the process has ended
		case <-s.Exited():
			return
		}
	}
}

func (s *session) read(r io.Reader, alive *pulse, listen listener) error {
	for lines := bufio.NewReaderSize(r, 64<<10); ; {
		line, err := lines.ReadString('\n')
		if err != nil {
			alive.beat() // it may have been killed in a stall
			return nil   // a kill may cut the last line
		}
		switch fields := strings.Fields(line); {
		case line == "alive\n":
			alive.beat()
		case line == "ready\n":
			close(s.ready)
		case len(fields) < 2:
			return fmt.Errorf("unexpected line %q", line)
		default:
			if err := listen(s, fields); err != nil {
				return fmt.Errorf("line %.100q: %w", line, err)
			}
		}
	}
}

func present(field string) string { return when(field != absent, field) }

func parsePosition(partition, sequence string) (check.Position, error) {
	p, err1 := strconv.Atoi(partition)
	s, err2 := strconv.ParseUint(sequence, 10, 64)
	return check.Position{Partition: p, Sequence: s}, errors.Join(err1, err2)
}
