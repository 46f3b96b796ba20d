package logevent

// Events about the broker's time.
var (
	ClockSkewed = define("clock.skewed",
		"The host's clock differs from the broker's time by over 1 s and is not used. Check its synchronization.")
	ClockDisputed = define("clock.disputed",
		"No two connected nodes agree on the time, so removal by age is paused. Correct the clocks, or start the third node.")
	ClockAgrees  = define("clock.agrees", "A difference between clocks has ended.")
	ClockStepped = define("clock.stepped",
		"The broker's time stepped forward, its host rebooted after a long stop, or its data was restored. "+
			"Data does not age by that step for one retention period. Check the clock; if it is right, do nothing.")
	ClockFutureTimestamps = define("clock.future_timestamps",
		"A wrong clock has left a topic with timestamps in the future. Its new messages get them too, "+
			"and retention by age keeps them. Wait until that time, or move to a new topic.")
	ClockFileFailed = define("clock.file_failed",
		"clock.json in the data directory cannot be read or written. The broker continues without it.")
	RoundTripTooLong = define("peer.round_trip_too_long",
		"The round trip to a node is over one heartbeat, so an election may never finish. "+
			"Raise lease_heartbeat_ms and lease_ms on every node.")
)
