package manifesturl

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
)

// maxSignature limits the size of an encoded signature, in bytes.
const maxSignature = 4096

// keys are the public keys, one of which must have signed a response.
type keys []crypto.PublicKey

// parseKeys parses every public key in a PEM file. It rejects a private key, which does not belong
// on a node.
func parseKeys(data []byte) (keys, error) {
	var found keys
	for {
		block, rest := pem.Decode(data)
		if block == nil {
			return found, nil
		}
		data = rest
		if block.Type != "PUBLIC KEY" {
			return nil, fmt.Errorf("it contains a %s: want PUBLIC KEY", block.Type)
		}
		key, err := x509.ParsePKIXPublicKey(block.Bytes)
		if err != nil {
			return nil, err
		}
		switch k := key.(type) {
		case ed25519.PublicKey:
		case *ecdsa.PublicKey:
			if k.Curve != elliptic.P256() {
				return nil, fmt.Errorf("unsupported curve %s: want P-256 or Ed25519", k.Curve.Params().Name)
			}
		default:
			return nil, fmt.Errorf("unsupported key type %T: want ECDSA on P-256, or Ed25519", key)
		}
		found = append(found, key)
	}
}

// verify checks that signature, raw or in base64, signs body with one of the keys: Ed25519 over the
// body, or ECDSA (ASN.1) over its SHA-256.
func (ks keys) verify(body, signature []byte) error {
	if len(bytes.TrimSpace(signature)) == 0 {
		return errors.New("the signature is empty")
	}
	encodings := [][]byte{signature}
	text := bytes.Join(bytes.Fields(signature), nil)
	if raw, err := base64.StdEncoding.DecodeString(string(text)); err == nil {
		encodings = append(encodings, raw)
	}

	digest := sha256.Sum256(body)
	for _, key := range ks {
		for _, sig := range encodings {
			switch k := key.(type) {
			case ed25519.PublicKey:
				if ed25519.Verify(k, body, sig) {
					return nil
				}
			case *ecdsa.PublicKey:
				if ecdsa.VerifyASN1(k, digest[:], sig) {
					return nil
				}
			}
		}
	}
	return errors.New("the signature does not match the document and any key in signatureKeyFile")
}
