package criconfig

import (
	"strings"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// CRI signal names equal the API's except for this prefix and for the offsets of real-time signals,
// such as SIGRTMIN+3.
const signalPrefix = "SIGNAL_"

var (
	toRuntime = strings.NewReplacer("+", "PLUS", "-", "MINUS")
	toAPI     = strings.NewReplacer("PLUS", "+", "MINUS", "-")
)

// stopSignal returns the container's stop signal. If the pod specifies none, the runtime uses the
// image's or SIGTERM.
func stopSignal(c *v1.Container) runtimeapi.Signal {
	if c.Lifecycle == nil || c.Lifecycle.StopSignal == nil {
		return runtimeapi.Signal_SIGNAL_RUNTIME_DEFAULT
	}
	return runtimeapi.Signal(runtimeapi.Signal_value[signalPrefix+toRuntime.Replace(string(*c.Lifecycle.StopSignal))])
}

// SignalName returns the API name of a signal, or nil if the runtime did not report one.
func SignalName(s runtimeapi.Signal) *v1.Signal {
	name, ok := strings.CutPrefix(runtimeapi.Signal_name[int32(s)], signalPrefix)
	if !ok || s == runtimeapi.Signal_SIGNAL_RUNTIME_DEFAULT {
		return nil
	}
	return new(v1.Signal(toAPI.Replace(name)))
}
