# Functions for scripts that run in a test host. Kit.Command sets the variables.
set -f

# prepare: creates what the configurations name, except credentials, and starts containerd.
prepare() {
	mkdir -p "$manifests" "$provider_dir" /etc/kubernetes/pki /var/lib/kubelet /run/www "${resolv_conf%/*}"
	[ -e "$resolv_conf" ] || echo nameserver 127.0.0.1 >"$resolv_conf"
	mount -t tmpfs -o size=100G kubelet /var/lib/kubelet # GKE reserves 41 GiB
	ip link add node type bridge
	ip address add "$node_ip/24" dev node
	ip link set node up
	ip route replace default dev node

	printf '#!/bin/sh\nexit 1\n' >"$provider_dir/none"
	chmod 755 "$provider_dir/none"
	cat >"$provider_config" <<-END
		apiVersion: kubelet.config.k8s.io/v1
		kind: CredentialProviderConfig
		providers: [{name: none, matchImages: [example.test], defaultCacheDuration: 1m, apiVersion: credentialprovider.kubelet.k8s.io/v1}]
	END
	systemd-run -q --unit=www "$kit/busybox" httpd -f -p "${manifest_url#http://}" -h /run/www

	cp -r "$kit/etc/containerd" "$kit/etc/cni" /etc/
	systemd-run -q --unit=containerd -p Type=notify -p Delegate=yes -p KillMode=process -E "PATH=$kit/runtime:$PATH" \
		"$kit/runtime/containerd" --log-level=warn
	for name in pause demo; do
		"$kit/runtime/ctr" --namespace=k8s.io images import "$kit/$name.tar" >/dev/null
	done
}

# static_pod NAME: makes NAME the only static pod, in the directory and at the URL.
static_pod() {
	cat >/run/www/index.html <<-END
		apiVersion: v1
		kind: Pod
		metadata: {name: $1}
		spec: {hostNetwork: true, terminationGracePeriodSeconds: 1, containers: [{
		  name: app, image: "$image", args: [sleep, forever], resources: {limits: {cpu: 500m, memory: 64Mi}}}]}
	END
	cp /run/www/index.html "$manifests/pod.yaml"
}

# start_kubelet FLAG...: replaces the unit kubelet, and returns when it has reported readiness.
start_kubelet() {
	! systemctl is-active -q kubelet || systemctl stop kubelet
	systemd-run -q --collect --unit=kubelet -p Type=notify -p WatchdogSec=2min -p KillMode=process "$kit/kubelet" "$@"
}

# start_distro NAME FLAG...: starts the kubelet as the node NAME, with the static pod NAME.
start_distro() {
	name=$1
	shift
	static_pod "$name"
	start_kubelet $(cat "$kit/$name/args") --hostname-override="$name" --cert-dir="/var/lib/pki-$name" "$@"
}

# await COMMAND...: repeats a command until it succeeds. It fails if the kubelet has exited.
await() {
	until "$@"; do
		systemctl is-active -q kubelet
		sleep 1
	done
}

# container_cgroup POD: prints the cgroup of a static pod's running container.
container_cgroup() {
	link=$(find /var/log/containers -name "$1-*_app-*.log" 2>/dev/null)
	id=${link##*-}
	systemctl show --value -p ControlGroup "cri-containerd-${id%.log}.scope" | grep kubepods
}

