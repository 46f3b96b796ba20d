package httpapi

import (
	"context"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/clientkit/preview"
)

// DryRunQuery is part of the input of a change whose body, if any, cannot ask for a dry run.
type DryRunQuery struct {
	DryRun bool `query:"dry_run" doc:"Report the effect without making the change"`
}

// Previewed is part of the result of a change that has a dry run.
type Previewed struct {
	Effect *preview.Report `json:"effect,omitempty" doc:"In a dry run: what the change would do"`
}

func dryRunResult(effect *preview.Report, err error) (Outcome, error) {
	return Outcome{"dry_run", Previewed{effect}}, err
}

// describeRemoval completes the preview of a change that removes messages, unless that has failed with err.
func describeRemoval(
	ctx context.Context, c *client.Client, cause preview.Cause, topic string, e *client.Effect, err error,
) (*preview.Report, error) {
	if err != nil {
		return nil, err
	}
	return preview.Removal(ctx, c, cause, topic, e)
}

// describeKafkaChange calls describe with a client that has the caller's rights. refusal may be nil.
func (a *API) describeKafkaChange(
	ctx context.Context, refusal error, describe func(context.Context, *client.Client) (*preview.Report, error),
) (r *preview.Report, err error) {
	if callerOf(ctx).tokenWithheld {
		r = &preview.Report{Approximate: true, Groups: []preview.Group{}, Summary: []string{
			"The messages were not counted, because this node passes no token over its unencrypted peer links. " +
				"Send the request to the leader."}}
	} else {
		err = a.withClient(ctx, requestTimeout, func(ctx context.Context, c *client.Client) (err error) {
			r, err = describe(ctx, c)
			return err
		})
	}
	if err == nil && refusal != nil {
		r.Refusal = refusal.Error()
	}
	return r, err
}
