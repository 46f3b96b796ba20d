package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/jvmpeer"
	"github.com/mortarmq/mortarmq/tests/harness/rocketclients"
)

// scenarioTimeout is how long the scenario waits for what RocketMQ may never do.
const scenarioTimeout = 2 * time.Minute

// compareBehavior prints what each client observes with RocketMQ, where that is not what it observes with MortarMQ.
func compareBehavior(ctx context.Context, o *options) error {
	r, err := o.startRocketMQ(ctx, "transactionCheckInterval=5000")
	if err != nil {
		return err
	}
	defer r.Kill()
	languages := strings.Split(o.languages, ",")
	var things []string
	for _, language := range languages {
		for topic, messageType := range rocketclients.Topics {
			things = append(things, jvmpeer.RocketTopic(language+"-"+topic, messageType, o.partitions))
		}
		for _, g := range rocketclients.Groups {
			things = append(things, jvmpeer.RocketGroup(language+"-"+g.Name, g.Ordered, rocketclients.Attempts))
		}
	}
	if err := r.Create(things...); err != nil {
		return err
	}
	problems := make([]error, len(languages))
	var running sync.WaitGroup
	for i, language := range languages {
		running.Go(func() { problems[i] = observe(ctx, o, language) })
	}
	running.Wait()
	return errors.Join(problems...)
}

func observe(ctx context.Context, o *options, language string) error {
	home, err := o.subdir(language)
	if err != nil {
		return err
	}
	p, err := rocketclients.Installed().Start(language, jvmpeer.RocketProxyAddr, "", home)
	if err != nil {
		return err
	}
	defer p.Kill()
	ctx, cancel := context.WithTimeout(ctx, scenarioTimeout)
	defer cancel()
	seen, err := p.Observe(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", language, err)
	}
	fmt.Printf("%s:\n  %s\n", language, strings.Join(seen.Differences(), "\n  "))
	return nil
}
