package logevent

// Events of the controller, mortarctl run.
var (
	ControlElected       = define("control.elected", "This controller won the election in etcd and now places topics.")
	ControlEtcdFailed    = define("control.etcd_failed", "The controller cannot use etcd, or lost its election, and retries. Topics keep working; only changes to them wait.")
	ControlGroupUp       = define("control.group_up", "The controller reaches the leader of a replica group.")
	ControlGroupDown     = define("control.group_down", "A replica group has no leader, is unreachable, has another cluster id or refuses the controller's token. It gets no new topics until it is back.")
	ControlGroupRemoved  = define("control.group_removed", "A replica group has dropped all routes and is no longer registered.")
	ControlTopicPlacing  = define("control.topic_placing", "The controller chose the replica groups for a new spread topic and is creating its shares.")
	ControlTopicActive   = define("control.topic_active", "All shares of a new spread topic exist, and it is being opened to clients.")
	ControlTopicExtended = define("control.topic_extended", "A spread topic gets a share on another replica group.")
	ControlTopicDeleted  = define("control.topic_deleted", "A spread topic was deleted. Groups that are down drop what they have of it when they return.")
	ControlRolledBack    = define("control.rolled_back", "A placement was undone before it took any message, usually because a replica group has a plain topic of that name.")
	ControlRouteRefused  = define("control.route_refused", "A replica group does not accept some routes, so its clients cannot find those topics. `mortarctl status` gives the reasons.")
	ControlRouteAdopted  = define("control.route_adopted", "The brokers had a route that etcd lacked or had in an older epoch, and it was copied to etcd. Expected after etcd was emptied or restored.")
)

// Events of the controller about the definitions of spread topics.
var (
	ControlAuthorityAppointed = define("control.authority_appointed", "A spread topic's first share now decides on its settings and consumer groups, which were merged from all shares. Expected for a new topic, and after that share was restored.")
	ControlShareConverged     = define("control.share_converged", "A share lacked changes to its topic's settings or consumer groups, and has received them.")
	ControlShareLags          = define("control.share_lags", "A share does not have its topic's settings and consumer groups, or its retention waits for them. `mortarctl status` gives the reasons.")
)
