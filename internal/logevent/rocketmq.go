package logevent

// Events of the RocketMQ listener.
var (
	RocketMQBadRequest = define("rocketmq.bad_request", "A RocketMQ request was malformed, too large or compressed, "+
		"or a connection used the remoting protocol or sent too much without a valid token. The record says which.")
	RocketMQPortTaken = define("rocketmq.port_taken", "listen_rocketmq is auto and another program has port 8081, so "+
		"the broker runs without the RocketMQ listener.")
)
