package httpapi

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/clientkit/msgjson"
)

type clockRequest struct {
	DryRun bool `json:"dry_run,omitempty" doc:"Report the step without taking it"`
}

type clockInput struct{ Body clockRequest }

type clockResult struct {
	Result string `json:"result" enum:"accepted,unchanged,dry_run" doc:"It is unchanged if the clocks already agree"`
	StepMs int64  `json:"step_ms" doc:"How far the broker's time moves; negative if it goes back"`
	Time   string `json:"time" doc:"The host's clock, which is the broker's time after the step"`
}

func (a *API) acceptClock(ctx context.Context, in *clockInput) (clockResult, error) {
	step, err := a.opts.AcceptClock(in.Body.DryRun)
	if errors.Is(err, engine.ErrClusterTime) {
		return clockResult{}, problem(http.StatusConflict, "%v", err)
	}
	if err != nil {
		return clockResult{}, err
	}
	result, now := "accepted", a.opts.Now()
	switch {
	case step == 0:
		result = "unchanged"
	case in.Body.DryRun:
		result, now = "dry_run", now.Add(step)
	default:
		callerOf(ctx).Changed(access.Change{Op: "clock.accept", Detail: "step=" + step.Round(time.Second).String()})
	}
	return clockResult{result, step.Round(time.Millisecond).Milliseconds(), msgjson.Time(now)}, nil
}
