package health

// Problems of the store, of the node's resources, and of an agent that is not running.
const (
	// StoreDamaged means that the store's files are missing or corrupt, so there is no API and
	// only static pods start.
	StoreDamaged Code = "StoreDamaged"
	// StoreFull means that the store has reached its size limit and rejects new objects.
	StoreFull Code = "StoreFull"
	// StoreDiskFull means that the store's disk has too little free space for new objects.
	StoreDiskFull Code = "StoreDiskFull"
	// StoreWritesHeavy means that a client has written to the store at least ten times a minute for half an hour.
	StoreWritesHeavy Code = "StoreWritesHeavy"
	// AccountIsRoot means that an account of "holdfast kubeconfig" can become root on the host, although the owner has not allowed that.
	AccountIsRoot Code = "AccountIsRoot"
	// EventsRejected means that the API has rejected Events of a namespace's limited users within the last hour, because they wrote too many.
	EventsRejected Code = "EventsRejected"
	// NodeUpdateRejected means that the API rejects the kubelet's updates of its Node, usually
	// because a webhook does not respond.
	NodeUpdateRejected Code = "NodeUpdateRejected"
	// AgentStopped means that the agent was stopped, or was not started after a reboot.
	AgentStopped Code = "AgentStopped"
	// AgentFailed means that the agent exited with an error, crashed or was killed.
	AgentFailed Code = "AgentFailed"
)
