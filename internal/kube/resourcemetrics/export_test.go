package resourcemetrics

// Reset starts decoding data, which must not change until the last call to Next.
func (d *Decoder) Reset(data []byte) { *d = Decoder{rest: data, text: d.text[:0]} }
