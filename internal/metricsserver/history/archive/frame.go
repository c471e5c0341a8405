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
// An entry has the first three quantities. If the others were measured, an extension follows it:
//
//	seconds [3]uint16, of each bucket, and two zero bytes
//	flags byte: bit i if bucket i follows because it is not zero, and isExtension
//	the buckets, as in an entry
//
// An extension has the shape of an entry whose name is unknown, so a reader that predates extensions
// skips it.
//
// A process writes each name once to a file. Another version of the format has another magic.
const (
	magic           = "HFU\x01"
	headerSize      = len(magic) + 8
	hasName         = 0x80
	isExtension     = 0x40
	bucketSize      = 10
	entryHeaderSize = 9
	// perEntry is the number of quantities in an entry, and in an extension.
	perEntry = 3
)

var order = binary.LittleEndian

// An encoder writes the frames of one file.
type encoder struct {
	// named contains the ids whose names have been written to the file.
	named map[uint64]bool
}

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
		for i, bucket := range entry.Buckets[:perEntry] {
			if bucket.Seconds > 0 {
				b[flags] |= 1 << i
				b = appendBucket(b, bucket)
			}
		}
		b = appendExtension(b, [perEntry]Bucket(entry.Buckets[perEntry:]))
	}

	payload := b[start+headerSize:]
	copy(b[start:], magic)
	order.PutUint32(b[start+len(magic):], uint32(len(payload)))
	order.PutUint32(b[start+len(magic)+4:], crc32.ChecksumIEEE(payload))
	return b
}

func appendExtension(b []byte, buckets [perEntry]Bucket) []byte {
	if buckets == [perEntry]Bucket{} {
		return b
	}
	for _, bucket := range buckets {
		b = order.AppendUint16(b, bucket.Seconds)
	}
	b = append(b, 0, 0, isExtension)
	flags := len(b) - 1
	for i, bucket := range buckets {
		if bucket.Peak > 0 {
			b[flags] |= 1 << i
			b = appendBucket(b, bucket)
		}
	}
	return b
}

func appendBucket(b []byte, bucket Bucket) []byte {
	b = order.AppendUint16(b, bucket.Seconds)
	b = order.AppendUint32(b, math.Float32bits(bucket.Mean))
	return order.AppendUint32(b, math.Float32bits(bucket.Peak))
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
		hasValidLength := length >= 8 && length <= uint64(len(body))
		isIntact := hasValidLength && crc32.ChecksumIEEE(body[:length]) == sum
		if !isIntact {
			data = rest // Search for the next magic.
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
	if len(b) < entryHeaderSize {
		return nil
	}
	id := order.Uint64(b)
	flags := b[entryHeaderSize-1]
	b = b[entryHeaderSize:]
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
	b, ok := decodeBuckets(b, flags, entry.Buckets[:perEntry])
	if ok {
		b, ok = decodeExtension(b, entry.Buckets[perEntry:])
	}
	if !ok {
		return nil
	}
	if known {
		d.entries = append(d.entries, entry)
	}
	return b
}

// decodeExtension decodes the extension at the start of b, if there is one, and returns the rest.
func decodeExtension(b []byte, into []Bucket) (rest []byte, ok bool) {
	if len(b) < entryHeaderSize || b[entryHeaderSize-1]&isExtension == 0 {
		return b, true
	}
	for i := range into {
		into[i].Seconds = order.Uint16(b[2*i:])
	}
	return decodeBuckets(b[entryHeaderSize:], b[entryHeaderSize-1], into)
}

// decodeBuckets decodes the buckets that flags announce, and returns the rest of b.
func decodeBuckets(b []byte, flags byte, into []Bucket) (rest []byte, ok bool) {
	for i := range into {
		if flags&(1<<i) == 0 {
			continue
		}
		if len(b) < bucketSize {
			return nil, false
		}
		into[i] = Bucket{
			Seconds: order.Uint16(b),
			Mean:    math.Float32frombits(order.Uint32(b[2:])),
			Peak:    math.Float32frombits(order.Uint32(b[6:])),
		}
		b = b[bucketSize:]
	}
	return b, true
}
