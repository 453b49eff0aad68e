package outbox

import (
	"fmt"
	"strconv"
	"strings"
)

// MaxPartitions is the largest number in {partition:N}. Each partition costs every consuming service a JetStream
// consumer.
const MaxPartitions = 1024

// PartitionsKey names the metadata in which the JetStream consumer of a partition has the number of all partitions.
// relay status compares it with the subject's.
const PartitionsKey = "relay.partitions"

const partitionPrefix = "partition:"

// PartitionOf returns the number that {partition:N} puts into a subject: the 32-bit FNV-1a hash of the key, modulo the
// number of partitions. The key is the event's aggregate id, or its id if it has none. The function never changes.
func PartitionOf(key string, partitions int) int {
	const offset, prime = 2166136261, 16777619 // hash/fnv would allocate for each event
	hash := uint32(offset)
	for i := range len(key) {
		hash = (hash ^ uint32(key[i])) * prime
	}
	return int(hash % uint32(partitions))
}

// readPartitions replaces, in place, each part that parseParts took for a column named partition:N by a part that
// stands for one of N partitions. It returns what is wrong with an N, or "".
func readPartitions(parts []templatePart) (fault string) {
	for i, p := range parts {
		digits, is := strings.CutPrefix(p.column, partitionPrefix)
		if !is {
			continue
		}
		n, err := strconv.Atoi(digits)
		if err != nil || n < 1 || n > MaxPartitions {
			return fmt.Sprintf("{%s} needs a number of partitions from 1 to %d", p.column, MaxPartitions)
		}
		// Code that checks the template's subjects sees the constant text, for which any number will do.
		parts[i] = templatePart{text: "0", partitions: n}
	}
	return ""
}

// PartitionFilters returns a subject filter for each partition of a template, in which {partition:N} is a token of its
// own. For "a.{tenant}.{partition:2}.{topic}" they are "a.*.0.>" and "a.*.1.>": a column before the partition must be
// one token, and becomes *; the first column after it becomes >, and ends the filter. Constant tokens and wildcards
// stay as they are. The error wraps ErrTemplate.
func PartitionFilters(template string) ([]string, error) {
	tokens := strings.Split(template, ".")
	at := -1 // the index of the partition's token, once it is found
	partitions := 0
	for i := 0; i < len(tokens); i++ {
		parts, ok := parseParts(tokens[i])
		fault := readPartitions(parts)
		switch {
		case !ok || len(parts) == 0:
			fault = "it has an empty token or an unmatched brace"
		case fault != "", !strings.Contains(tokens[i], "{"): // the fault is returned below, and a constant token stays
		case at >= 0: // the first column after the partition ends the filter, and the loop
			tokens = append(tokens[:i], ">")
		case len(parts) == 1 && parts[0].partitions > 0:
			at = i
			partitions = parts[0].partitions
		case strings.Contains(tokens[i], "{"+ColumnTopic+"}"):
			fault = "a topic can have several tokens, so the partition must come before it"
		default: // a column before the partition
			tokens[i] = "*"
		}
		if fault != "" {
			return nil, fmt.Errorf("subject template %q: %s: %w", template, fault, ErrTemplate)
		}
	}
	if at < 0 {
		return nil, fmt.Errorf("subject template %q: none of its tokens is a partition like {partition:16}: %w", template, ErrTemplate)
	}
	filters := make([]string, partitions)
	for i := range filters {
		tokens[at] = strconv.Itoa(i)
		filters[i] = strings.Join(tokens, ".")
	}
	return filters, nil
}
