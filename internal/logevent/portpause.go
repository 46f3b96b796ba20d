package logevent

// The events of package portpause.
var (
	ClientPortPaused = define("client.port_paused",
		"The node refuses connections to its Kafka or RocketMQ port for some seconds, "+
			"so that clients try other nodes. "+
			"It is cut off from the leader, the other nodes are down, or its data is being refilled.")
	ClientPortReopenFailed = define("client.port_reopen_failed",
		"A paused port could not be reopened. The node keeps trying, and is unhealthy and unfit to lead meanwhile. "+
			"Check whether another program has taken the port.")
)
