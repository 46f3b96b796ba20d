//go:build interop

package linkcut

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
)

// program is a process that runs all apps of one library. It starts an app for each input line "NAME ADDRESSES", and
// writes the lines "NAME acked VALUE", "NAME got VALUE" and "NAME failed ERROR".
type program struct {
	commands   io.Writer
	appsByName sync.Map
}

func javaScriptCommand(ctx context.Context) (*exec.Cmd, error) {
	return harness.JavaScript(ctx, "testdata/apps.mjs")
}

func librdkafkaCommand(ctx context.Context) (*exec.Cmd, error) {
	return exec.CommandContext(ctx, "../../../../.bin/librdkafka/bin/python", "testdata/apps.py"), nil
}

func javaCommand(ctx context.Context) (*exec.Cmd, error) {
	class, err := jvm.Compile(ctx, "testdata/Apps.java")
	return class.Command(ctx), err
}

// inProgram runs an app in its library's program, which the first app starts.
func inProgram(command func(context.Context) (*exec.Cmd, error)) func(*deployment, *app) {
	return func(d *deployment, a *app) {
		p := d.programs[a.library]
		if p == nil {
			cmd, err := command(d.t.Context())
			check(d.t, err)
			p = startProgram(d, cmd)
			d.programs[a.library] = p
		}
		p.appsByName.Store(a.name, a)
		_, err := fmt.Fprintln(p.commands, a.name, strings.Join(a.addrs, ","))
		check(d.t, err)
	}
}

func startProgram(d *deployment, cmd *exec.Cmd) *program {
	stdin, err := cmd.StdinPipe()
	check(d.t, err)
	stdout, err := cmd.StdoutPipe()
	check(d.t, err)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	check(d.t, cmd.Start())
	p := &program{commands: stdin}
	d.clients.Go(func() {
		p.readEvents(stdout)
		if err := cmd.Wait(); d.t.Context().Err() == nil {
			d.t.Errorf("%s has ended: %v", cmd.Path, err)
		}
		if d.t.Failed() {
			d.t.Logf("the end of the log of %s:\n%s", cmd.Path, stderr.String()[max(0, stderr.Len()-4096):])
		}
	})
	return p
}

func (p *program) readEvents(stdout io.Reader) {
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		name, rest, _ := strings.Cut(lines.Text(), " ")
		found, ok := p.appsByName.Load(name)
		if !ok {
			continue // a further line of an error
		}
		a := found.(*app)
		switch kind, text, _ := strings.Cut(rest, " "); kind {
		case "acked":
			a.acked.add(text)
		case "got":
			a.received.add(text)
		case "failed":
			a.failedSends.add(text)
		}
	}
}

// inRocketMQProgram runs an app in a process of its own, with a push consumer.
func inRocketMQProgram(language string) func(*deployment, *app) {
	return func(d *deployment, a *app) {
		p, err := rocketclients.Installed().Start(language, strings.Join(a.addrs, ";"), "", d.t.TempDir())
		check(d.t, err)
		d.t.Cleanup(p.Kill)
		r := &rocketMQApp{program: p}
		inProcess(r.startAndProduce, r.recordDeliveries)(d, a)
	}
}

type rocketMQApp struct {
	program   *rocketclients.Program
	consuming bool
}

func (r *rocketMQApp) startAndProduce(ctx context.Context, a *app) error {
	if !r.consuming {
		if _, err := r.program.Do(ctx, "push", inputTopic, a.name, "*", "sound"); err != nil {
			return err
		}
		r.consuming = true
	}
	if _, err := r.program.Do(ctx, "producer", outputTopic); err != nil {
		return err
	}
	return a.publish(ctx, func(value []byte) error {
		_, err := r.program.Do(ctx, "send", outputTopic, string(value), "-", "-", "-", "-", "-")
		return err
	})
}

func (r *rocketMQApp) recordDeliveries(ctx context.Context, a *app) error {
	for recorded := 0; ctxtime.Sleep(ctx, 100*time.Millisecond) == nil; {
		for _, delivery := range r.program.Deliveries(a.name)[recorded:] {
			a.received.add(delivery.Body)
			recorded++
		}
	}
	return ctx.Err()
}
