package health

// NotificationFailed means that a notification or the heartbeat cannot be sent.
const NotificationFailed Code = "NotificationFailed"
