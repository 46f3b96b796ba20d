package admin

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"
)

// GroupSettings are the settings of a consumer group. A nil or zero field is not set. Durations are rounded up to
// milliseconds.
type GroupSettings struct {
	// MaxAttempts is how often a message is tried before it is dead-lettered, 1 to 65,535. The default is the broker's
	// delivery_max_attempts, or 17 with RetryRocketMQ. A group that is Ordered and not Shared has no limit by default.
	MaxAttempts *int
	// Retry is the schedule of delays between attempts. The default is RetryExponential.
	Retry Retry
	// RetryDelays is a schedule of your own, instead of Retry: up to 64 delays of 10 ms to 24 h. The last one repeats.
	// If the group is Ordered and not Shared, a delay is at most 30 s.
	RetryDelays []time.Duration
	// Lease is how long a delivery may stay unacknowledged unless it is renewed, 1 s to 12 h. The default is the
	// broker's delivery_lease_ms.
	Lease *time.Duration
	// Ordered delivers a partition's next message only after the previous one is finished. With Shared that holds for
	// each key, and cannot be changed later.
	Ordered *bool
	// Shared makes the group a work queue, whose members take single messages from all partitions. It cannot be changed
	// later, and excludes Broadcast, Strategy and Handover.
	Shared *bool
	// Broadcast delivers every message to every member, without retries. It cannot be changed later, and excludes
	// MaxAttempts, Retry, RetryDelays, Ordered, Strategy and Handover.
	Broadcast *bool
	// Strategy assigns partitions to members. The default is StrategySticky.
	Strategy Strategy
	// Handover is how long a rebalance waits for running handlers, 1 s to 12 h. The default, 0, waits 3 to 4 s.
	Handover *time.Duration
	// MaxMembers limits the members, up to 65,535. The default, 0, is the partition count but at least 10, or 1,000
	// with Broadcast and 10,000 with Shared.
	MaxMembers *int
	// Tags skips every message without one of these tags, of which there may be 64. An empty slice that is not nil
	// removes the filter.
	Tags []string
	// MaxAge skips messages that were stored, or became due, more than this long ago. The default, 0, skips none.
	MaxAge *time.Duration
	// IdleExpiry deletes the group after this long without members. The default, 0, is never.
	IdleExpiry *time.Duration
	// Paused stops deliveries.
	Paused *bool
	// MaxInFlight limits the messages that all members have together, up to 65,535. MaxRatePerMinute limits their
	// deliveries, including retries, up to 6,000,000. The default, 0, is no limit. Waiting for a limit uses no attempt.
	// Both need Shared and feature level 6, and are refused on a spread topic.
	MaxInFlight, MaxRatePerMinute *int
}

// The settings of a consumer group, for UpdateGroup to reset.
const (
	GroupMaxAttempts Setting = "max_attempts"
	GroupRetry       Setting = "retry" // Retry and RetryDelays
	GroupLease       Setting = "lease_ms"
	GroupOrdered     Setting = "ordered"
	GroupStrategy    Setting = "strategy"
	GroupHandover    Setting = "handover_ms"
	GroupMaxMembers  Setting = "max_members"
	GroupTags        Setting = "tags"
	GroupMaxAge      Setting = "max_age_ms"
	GroupIdleExpiry  Setting = "idle_expiry_ms"
	GroupPaused      Setting = "paused"

	GroupMaxInFlight      Setting = "max_in_flight"
	GroupMaxRatePerMinute Setting = "max_rate_per_minute"
)

// Retry is a built-in schedule of delays between attempts.
type Retry string

// The values of GroupSettings.Retry.
const (
	RetryExponential Retry = "exponential" // 1 s, 2 s, 4 s and so on; always 1 s if Ordered and not Shared
	RetryRocketMQ    Retry = "rocketmq"    // RocketMQ's 16 delays, from 10 s to 2 h
)

// Strategy says how partitions are assigned to the members of a group.
type Strategy string

// The values of GroupSettings.Strategy.
const (
	StrategySticky    Strategy = "sticky"    // move as few partitions as possible
	StrategyAveragely Strategy = "averagely" // a range of partitions for each member
	StrategyCircle    Strategy = "circle"    // round robin
)

type groupJSON struct {
	MaxAttempts *int      `json:"max_attempts,omitzero"`
	Retry       retryJSON `json:"retry,omitzero"`
	Lease       *millis   `json:"lease_ms,omitzero"`
	Ordered     *bool     `json:"ordered,omitzero"`
	Shared      *bool     `json:"shared,omitzero"`
	Broadcast   *bool     `json:"broadcast,omitzero"`
	Strategy    Strategy  `json:"strategy,omitzero"`
	Handover    *millis   `json:"handover_ms,omitzero"`
	MaxMembers  *int      `json:"max_members,omitzero"`
	Tags        []string  `json:"tags,omitzero"`
	MaxAge      *millis   `json:"max_age_ms,omitzero"`
	IdleExpiry  *millis   `json:"idle_expiry_ms,omitzero"`
	Paused      *bool     `json:"paused,omitzero"`
	MaxInFlight *int      `json:"max_in_flight,omitzero"`
	MaxRate     *int      `json:"max_rate_per_minute,omitzero"`
}

// MarshalJSON returns the settings that are set, in the form that package client and the HTTP API take.
func (s GroupSettings) MarshalJSON() ([]byte, error) {
	if s.Retry != "" && s.RetryDelays != nil {
		return nil, errors.New("group settings: both Retry and RetryDelays are set: choose one")
	}
	return json.Marshal(groupJSON{
		MaxAttempts: s.MaxAttempts, Retry: retryJSON{s.Retry, s.RetryDelays}, Lease: (*millis)(s.Lease),
		Ordered: s.Ordered, Shared: s.Shared, Broadcast: s.Broadcast, Strategy: s.Strategy,
		Handover: (*millis)(s.Handover), MaxMembers: s.MaxMembers, Tags: s.Tags, MaxAge: (*millis)(s.MaxAge),
		IdleExpiry: (*millis)(s.IdleExpiry), Paused: s.Paused, MaxInFlight: s.MaxInFlight, MaxRate: s.MaxRatePerMinute,
	})
}

// UnmarshalJSON is the inverse of MarshalJSON. It ignores the settings of newer brokers.
func (s *GroupSettings) UnmarshalJSON(text []byte) error {
	var j groupJSON
	if err := json.Unmarshal(text, &j); err != nil {
		return fmt.Errorf("group settings: %w", err)
	}
	*s = GroupSettings{
		MaxAttempts: j.MaxAttempts, Retry: j.Retry.name, RetryDelays: j.Retry.delays, Lease: (*time.Duration)(j.Lease),
		Ordered: j.Ordered, Shared: j.Shared, Broadcast: j.Broadcast, Strategy: j.Strategy,
		Handover: (*time.Duration)(j.Handover), MaxMembers: j.MaxMembers, Tags: j.Tags,
		MaxAge: (*time.Duration)(j.MaxAge), IdleExpiry: (*time.Duration)(j.IdleExpiry), Paused: j.Paused,
		MaxInFlight: j.MaxInFlight, MaxRatePerMinute: j.MaxRate,
	}
	return nil
}

// retryJSON is a schedule's name, or a list of milliseconds.
type retryJSON struct {
	name   Retry
	delays []time.Duration
}

func (r retryJSON) MarshalJSON() ([]byte, error) {
	if r.delays == nil {
		return json.Marshal(r.name)
	}
	list := make([]millis, len(r.delays))
	for i, d := range r.delays {
		list[i] = millis(d)
	}
	return json.Marshal(list)
}

func (r *retryJSON) UnmarshalJSON(text []byte) error {
	if json.Unmarshal(text, &r.name) == nil {
		return nil
	}
	var list []millis
	if err := json.Unmarshal(text, &list); err != nil {
		return err
	}
	r.delays = make([]time.Duration, len(list))
	for i, ms := range list {
		r.delays[i] = time.Duration(ms)
	}
	return nil
}
