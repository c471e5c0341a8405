package podcgroup

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	kubeletconfig "k8s.io/kubelet/config/v1beta1"
	"k8s.io/utils/cpuset"
)

// pids is the key for process IDs in kubeReserved and systemReserved.
const pids v1.ResourceName = "pid"

// A Reservation is the part of the host's resources that pods may not use. It combines
// kubeReserved, systemReserved, reservedSystemCPUs and enforceNodeAllocatable.
type Reservation struct {
	Resources v1.ResourceList // cpu, memory, ephemeral-storage, pid, hugepages-SIZE
	// Enforced means that the reservation also limits the cgroup of all pods. Otherwise it only reduces
	// what can be scheduled.
	Enforced bool
	// Cgroups lists the daemons' cgroups that are limited to their reservation.
	Cgroups []Reserved
}

// ReservationOf returns the reservation in a configuration. The error lists every invalid quantity.
func ReservationOf(k *kubeletconfig.KubeletConfiguration) (Reservation, error) {
	r := Reservation{Resources: v1.ResourceList{}, Enforced: slices.Contains(k.EnforceNodeAllocatable, "pods")}
	var errs []error
	for _, daemons := range []struct {
		kind, cgroup string
		amounts      map[string]string
	}{{"kube", k.KubeReservedCgroup, k.KubeReserved}, {"system", k.SystemReservedCgroup, k.SystemReserved}} {
		amounts, err := parseAmounts(daemons.kind+"Reserved", daemons.amounts)
		errs = append(errs, err)
		for name, amount := range amounts {
			sum := r.Resources[name]
			sum.Add(amount)
			r.Resources[name] = sum
		}
		reserved := Reserved{Kind: daemons.kind + " reserved", Cgroup: daemons.cgroup, MilliCPU: amounts.Cpu().MilliValue()}
		switch {
		case slices.Contains(k.EnforceNodeAllocatable, daemons.kind+"-reserved"):
			reserved.Memory = amounts.Memory().Value()
			reserved.PIDs = amounts.Name(pids, resource.DecimalSI).Value()
			r.Cgroups = append(r.Cgroups, reserved)
		case slices.Contains(k.EnforceNodeAllocatable, daemons.kind+"-reserved-compressible"):
			r.Cgroups = append(r.Cgroups, reserved)
		}
	}

	// As upstream, the number of reserved CPUs replaces both CPU reservations.
	if cpus, err := cpuset.Parse(k.ReservedSystemCPUs); err != nil {
		errs = append(errs, fmt.Errorf("reservedSystemCPUs: %w", err))
	} else if !cpus.IsEmpty() {
		r.Resources[v1.ResourceCPU] = *resource.NewQuantity(int64(cpus.Size()), resource.DecimalSI)
	}
	return r, errors.Join(errs...)
}

func parseAmounts(field string, amounts map[string]string) (v1.ResourceList, error) {
	list := v1.ResourceList{}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(amounts)) {
		amount, err := resource.ParseQuantity(amounts[name])
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %s: %q is not a quantity, such as 500m or 1Gi: %w", field, name, amounts[name], err))
			continue
		}
		list[v1.ResourceName(name)] = amount
	}
	return list, errors.Join(errs...)
}

// Check returns upstream's error for each resource whose capacity is less than the reservation plus
// withheld, the hard eviction reservation. Resources absent from capacity are not checked.
func (r Reservation) Check(capacity, withheld v1.ResourceList) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(capacity)) {
		reserved := withheld[name].DeepCopy()
		all := capacity[name]
		reserved.Add(r.Resources[name])
		if reserved.Cmp(all) > 0 {
			errs = append(errs, fmt.Errorf("invalid Node Allocatable configuration. Resource %q has a reservation of %s but capacity of %s. Expected capacity >= reservation",
				name, reserved.String(), all.String()))
		}
	}
	return errors.Join(errs...)
}

// Bounds are the cgroup settings for all pods together.
type Bounds struct {
	MilliCPU int64 // determines the CPU weight; 0 if unknown
	Memory   int64 // bytes; 0 means unlimited
	PIDs     int64 // processes and threads; 0 means unlimited
}

// Bounds returns the settings for a host with the given capacity and PID limit, where 0 means
// unknown.
func (r Reservation) Bounds(capacity v1.ResourceList, maxPIDs int64) Bounds {
	b := Bounds{MilliCPU: capacity.Cpu().MilliValue()}
	if !r.Enforced {
		return b
	}
	b.MilliCPU = max(0, b.MilliCPU-r.Resources.Cpu().MilliValue())
	b.Memory = max(0, capacity.Memory().Value()-r.Resources.Memory().Value())
	reserved := r.Resources[pids]
	b.PIDs = max(0, maxPIDs-reserved.Value())
	return b
}
