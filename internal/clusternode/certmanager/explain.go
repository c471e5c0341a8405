package certmanager

import (
	"crypto/x509"
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// explain adds a remedy to the error of a client certificate request that was sent with the
// bootstrap credentials. If valid is set, the request was sent with the current certificate instead,
// and the error is returned unchanged.
func (i *Identity) explain(valid bool, err error) error {
	var unknownCA x509.UnknownAuthorityError
	switch {
	case valid || err == nil:
		return err
	case apierrors.IsUnauthorized(err):
		return fmt.Errorf("the API rejects the credentials in %s, the token may have expired: create another (kubeadm token create) and write it into that file, which is read at each attempt: %w", i.cfg.Bootstrap, err)
	case apierrors.IsForbidden(err):
		return fmt.Errorf("the user in %s is not authorized to request certificates: give the group system:bootstrappers the ClusterRole system:node-bootstrapper (kubectl create clusterrolebinding node-bootstrap --clusterrole=system:node-bootstrapper --group=system:bootstrappers): %w", i.cfg.Bootstrap, err)
	case errors.As(err, &unknownCA):
		return fmt.Errorf("the API's certificate is not signed by the CA in %s: put the cluster's CA into certificate-authority-data: %w", i.cfg.Bootstrap, err)
	}
	return err
}
