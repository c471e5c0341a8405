package provisionercmd

import "testing"

func TestCommandLine(t *testing.T) {
	for _, test := range []struct{ name, namespace, pod, socket, want string }{
		{"/local-provisioner", "disks", "p-1", defaultSocket, "kubectl exec -it -n disks p-1 -- /local-provisioner"},
		{"/local-provisioner", "", "", defaultSocket, "kubectl exec -it POD -- /local-provisioner"},
		{"holdfast provisioner", "", "", defaultSocket, "holdfast provisioner"},
		{"holdfast-provisioner", "", "", "/run/a b", "holdfast-provisioner --control-socket='/run/a b'"},
	} {
		var o options
		o.Namespace, o.PodName, o.control.Socket = test.namespace, test.pod, test.socket
		if got := o.commandLine(test.name).String(); got != test.want {
			t.Errorf("got %q, want %q", got, test.want)
		}
	}
}
