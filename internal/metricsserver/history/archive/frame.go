package archive

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"hash/fnv"
	"math"
	"strings"
)

// A frame on disk is, in little-endian order:
//
//	magic [4]byte, length uint32, CRC-32 uint32, and length bytes:
//	start int64, then for each entry:
//	    id uint64, the hash of its key
//	    flags byte: bit i if bucket i follows, and hasName
//	    with hasName: length uint16, and the key's three parts separated by "\x00"
//	    for each bucket: seconds uint16, mean float32, peak float32
//
// A process writes each name once to a file. Another version of the format has another magic.
const (
	magic      = "HFU\x01"
	headerSize = len(magic) + 8
	hasName    = 0x80
	bucketSize = 10
)

var order = binary.LittleEndian

// An encoder writes the frames of one file.
type encoder struct{ named map[uint64]bool }

func (e *encoder) append(b []byte, f Frame) []byte {
	if e.named == nil {
		e.named = map[uint64]bool{}
	}
	start := len(b)
	b = append(b, make([]byte, headerSize)...)
	b = order.AppendUint64(b, uint64(f.Start))
	for _, entry := range f.Entries {
		name := entry.Key.Kind + "\x00" + entry.Key.Namespace + "\x00" + entry.Key.Name
		hash := fnv.New64a()
		hash.Write([]byte(name))
		id := hash.Sum64()
		b = append(order.AppendUint64(b, id), 0)
		flags := len(b) - 1
		if !e.named[id] {
			e.named[id] = true
			b[flags] |= hasName
			b = append(order.AppendUint16(b, uint16(len(name))), name...)
		}
		for i, bucket := range entry.Buckets {
			if bucket.Seconds > 0 {
				b[flags] |= 1 << i
				b = order.AppendUint16(b, bucket.Seconds)
				b = order.AppendUint32(b, math.Float32bits(bucket.Mean))
				b = order.AppendUint32(b, math.Float32bits(bucket.Peak))
			}
		}
	}
	payload := b[start+headerSize:]
	copy(b[start:], magic)
	order.PutUint32(b[start+len(magic):], uint32(len(payload)))
	order.PutUint32(b[start+len(magic)+4:], crc32.ChecksumIEEE(payload))
	return b
}

// A decoder reads frames, and remembers the names in them.
type decoder struct {
	keys    map[uint64]Key
	entries []Entry // reused
}

// decode visits the intact frames in data.
func (d *decoder) decode(data []byte, visit func(Frame)) {
	if d.keys == nil {
		d.keys = map[uint64]Key{}
	}
	for {
		_, rest, found := bytes.Cut(data, []byte(magic))
		if !found || len(rest) < 8 {
			return
		}
		length := uint64(order.Uint32(rest))
		sum := order.Uint32(rest[4:])
		body := rest[8:]
		if length < 8 || length > uint64(len(body)) || crc32.ChecksumIEEE(body[:length]) != sum {
			data = rest
			continue
		}
		d.entries = d.entries[:0]
		for entries := body[8:length]; len(entries) > 0; {
			entries = d.decodeEntry(entries)
		}
		visit(Frame{Start: int64(order.Uint64(body)), Entries: d.entries})
		data = body[length:]
	}
}

// decodeEntry adds the first entry of b, if its name is known, and returns the rest. It returns nil if
// the entry is malformed.
func (d *decoder) decodeEntry(b []byte) []byte {
	if len(b) < 9 {
		return nil
	}
	id, flags, b := order.Uint64(b), b[8], b[9:]
	if flags&hasName != 0 {
		if len(b) < 2 || len(b) < 2+int(order.Uint16(b)) {
			return nil
		}
		end := 2 + int(order.Uint16(b))
		parts := strings.SplitN(string(b[2:end]), "\x00", 3)
		if len(parts) != 3 {
			return nil
		}
		d.keys[id] = Key{parts[0], parts[1], parts[2]}
		b = b[end:]
	}
	key, known := d.keys[id]
	entry := Entry{Key: key}
	for i := range entry.Buckets {
		if flags&(1<<i) == 0 {
			continue
		}
		if len(b) < bucketSize {
			return nil
		}
		entry.Buckets[i] = Bucket{order.Uint16(b), math.Float32frombits(order.Uint32(b[2:])), math.Float32frombits(order.Uint32(b[6:]))}
		b = b[bucketSize:]
	}
	if known {
		d.entries = append(d.entries, entry)
	}
	return b
}
