package main

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
)

// A cluster runs pods through a Kubernetes API, the same way for Holdfast and for upstream.
type cluster struct {
	kubeconfig string
	client     *kubernetes.Clientset
	podIPs     map[string]string // of the last burst, by name
}

// connect waits until the API is ready.
func (c *cluster) connect(ctx context.Context, kubeconfig string) error {
	c.kubeconfig = kubeconfig
	return poll(ctx, func() error {
		cfg, err := clientcmd.BuildConfigFromFlags("", kubeconfig)
		if err != nil {
			return err
		}
		cfg.QPS = -1 // measure the node, not the client's rate limiter
		if c.client, err = kubernetes.NewForConfig(cfg); err != nil {
			return err
		}
		return c.client.RESTClient().Get().AbsPath("/readyz").Do(ctx).Error()
	})
}

// awaitReady waits until the node is Ready and a new pod would be admitted.
func (c *cluster) awaitReady(ctx context.Context) error {
	return poll(ctx, func() error {
		node, err := c.client.CoreV1().Nodes().Get(ctx, hostName, metav1.GetOptions{})
		if err != nil {
			return err
		}
		for _, condition := range node.Status.Conditions {
			if condition.Type == v1.NodeReady && condition.Status == v1.ConditionTrue {
				_, err := c.client.CoreV1().ServiceAccounts(metav1.NamespaceDefault).Get(ctx, "default", metav1.GetOptions{})
				return err
			}
		}
		return errors.New("the node is not Ready")
	})
}

func (c *cluster) run(ctx context.Context, pods []*v1.Pod) error {
	api := c.client.CoreV1().Pods(metav1.NamespaceDefault)
	// The label spares the watch from replaying the pods of earlier bursts.
	first := pods[0].Name
	events, err := api.Watch(ctx, metav1.ListOptions{LabelSelector: "burst=" + first})
	if err != nil {
		return fmt.Errorf("watch pods: %w", err)
	}
	defer events.Stop()
	var creates errgroup.Group
	for _, pod := range pods {
		pod = pod.DeepCopy()
		pod.Labels = map[string]string{"burst": first}
		creates.Go(func() error {
			_, err := api.Create(ctx, pod, metav1.CreateOptions{})
			return err
		})
	}
	if err := creates.Wait(); err != nil {
		return fmt.Errorf("create pods: %w", err)
	}
	c.podIPs = map[string]string{}
	for len(c.podIPs) < len(pods) {
		pod, ok := (<-events.ResultChan()).Object.(*v1.Pod)
		if !ok {
			return errors.Join(fmt.Errorf("the watch ended with %d of %d new pods running", len(c.podIPs), len(pods)), ctx.Err())
		}
		if pod.Status.Phase == v1.PodFailed {
			return fmt.Errorf("pod %s failed: %s", pod.Name, pod.Status.Message)
		}
		if pod.Status.Phase == v1.PodRunning {
			c.podIPs[pod.Name] = pod.Status.PodIP
		}
	}
	return nil
}

func (c *cluster) addresses(_ context.Context, pods []*v1.Pod) ([]string, error) {
	var addresses []string
	for _, pod := range pods {
		address := c.podIPs[pod.Name]
		if address == "" {
			return nil, fmt.Errorf("pod %s is running without an address", pod.Name)
		}
		addresses = append(addresses, address)
	}
	return addresses, nil
}
