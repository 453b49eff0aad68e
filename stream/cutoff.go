package stream

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/relay/relay/outbox"
)

// FindCutOff marks the consumers whose filters were made for another subject template than the one with which a slot's
// relay publishes, for [JudgePartitions]. JetStream moves such a consumer past every new event, so it never shows a
// backlog.
//
// A stream can have other writers, so the messages decide whose consumer it is. One whose messages cannot be read is
// not marked.
func (r *Reader) FindCutOff(ctx context.Context, all []Consumer, slot, template string) {
	for i := range all {
		c := &all[i]
		partitioned := c.info.Config.Metadata[outbox.PartitionsKey] != ""
		var fits []filterFit
		for _, filter := range c.Subjects() {
			fits = append(fits, r.checkFilter(ctx, filter, partitioned, slot, template))
		}
		c.cutOff = slices.Contains(fits, filterOutdated) && !slices.Contains(fits, filterUsable)
	}
}

// filterFit is how a consumer's filter relates to a slot's present subject template.
type filterFit int

const (
	filterUsable   filterFit = iota // it can match the template's subjects, or the stream cannot be read
	filterOutdated                  // it was made for an earlier template of the slot
	filterForeign                   // it fits only the subjects of another writer
)

// checkFilter judges a consumer's filter against the slot's present subject template. partitioned means that the
// filter's consumer was made for one partition, and so needs a template with partitions.
func (r *Reader) checkFilter(ctx context.Context, filter string, partitioned bool, slot, template string) filterFit {
	filterTokens := strings.Split(filter, ".")
	templateTokens := strings.Split(template, ".")
	partitionsFit := !partitioned || slices.ContainsFunc(templateTokens, isPartition)
	mayMatch := canMatch(filterTokens, templateTokens) && partitionsFit
	// A filter can match by accident. moved has the filters under which its events would be after a change of template.
	moved := movedFilters(filterTokens, templateTokens)
	if mayMatch && len(moved) == 0 {
		return filterUsable
	}
	// The two patterns alone do not decide, so the filter's last message has to.
	last, err := r.lastOn(ctx, filter)
	if err != nil {
		return filterUsable // without evidence no consumer is reported
	}
	if !mayMatch {
		return fitOfMismatch(filter, &last, slot, template)
	}
	ofOtherWriter := last.Sequence > 0 && !last.Of(slot)
	if !ofOtherWriter && r.eventsMoved(ctx, moved, &last, slot) {
		return filterOutdated
	}
	return filterUsable
}

// fitOfMismatch decides whose filter it is that cannot match the slot's template. It is the slot's, and so outdated, if
// its last message is. A filter without a message (last is zero) is the slot's if it begins as the template does.
func fitOfMismatch(filter string, last *Message, slot, template string) filterFit {
	prefix, _, _ := strings.Cut(template, "{")
	ofSlot := strings.HasPrefix(filter, prefix)
	if last.Sequence > 0 {
		ofSlot = last.Of(slot)
	}
	if ofSlot {
		return filterOutdated
	}
	return filterForeign
}

// eventsMoved reports whether the slot has written to one of a filter's moved filters since last, the filter's own last
// message. A moved filter that cannot be read shows nothing.
func (r *Reader) eventsMoved(ctx context.Context, moved []movedFilter, last *Message, slot string) bool {
	for _, m := range moved {
		if m.partitionAt > 0 && !hasNumberAt(last.Subject, m.partitionAt) { // that token was no partition
			continue
		}
		if newer, err := r.lastOn(ctx, m.filter); err == nil && newer.Of(slot) && newer.Sequence > last.Sequence {
			return true
		}
	}
	return false
}

// lastOn returns the last message that matches a filter, or the zero value.
func (r *Reader) lastOn(ctx context.Context, filter string) (Message, error) {
	m, err := (&Reader{Conn: r.Conn, Domain: r.Domain, Stream: r.Stream, Subjects: filter}).Last(ctx)
	if errors.Is(err, ErrNoMessage) {
		return Message{}, nil
	}
	return m, err
}

func isPartition(token string) bool {
	return strings.HasPrefix(token, "{partition:") && strings.IndexByte(token, '}') == len(token)-1
}

func hasTopic(token string) bool { return strings.Contains(token, "{"+outbox.ColumnTopic+"}") }

func isWildcard(token string) bool { return token == "*" || token == ">" }

func hasNumberAt(subject string, i int) bool {
	tokens := strings.Split(subject, ".")
	if i >= len(tokens) {
		return false
	}
	_, err := strconv.ParseUint(tokens[i], 10, 16)
	return err == nil
}

// canMatch reports whether a filter may match a subject of a template; both are split into tokens. A partition is one
// number. The topic, and a column at the end, can have any number of tokens, so the rest of the filter may match. Any
// other column is one token with any value.
func canMatch(filter, template []string) bool {
	for i, token := range template {
		column := strings.Contains(token, "{")
		switch {
		case i >= len(filter):
			return false
		case filter[i] == ">":
			return true
		case isPartition(token):
			if filter[i] != "*" && !hasNumberAt(filter[i], 0) {
				return false
			}
		case hasTopic(token), column && i == len(template)-1:
			return true
		case !column && filter[i] != "*" && filter[i] != token:
			return false
		}
	}
	return len(filter) == len(template)
}

// movedFilter is where a filter's events would be if the template had gained a column, or lost its partition.
type movedFilter struct {
	filter      string
	partitionAt int // the token that was the partition; 0: a column was gained
}

// movedFilters returns the filters under which a filter's events would now be, if the filter was made before a change
// of the template; filter and template are split into tokens. canMatch cannot see such a change: outbox.order.> can
// match outbox.{tenant}.{topic}, for a tenant "order". Only newer messages on the moved filter show that it no longer
// does. There are three such changes:
//
//	the template has                filter          moved filter
//	a new column before the topic   outbox.order.>  outbox.*.order.>
//	no partition before the topic   outbox.*.order  outbox.order
//	a new token after the topic     outbox.order    outbox.order.>
func movedFilters(filter, template []string) (all []movedFilter) {
	add := func(partitionAt int, parts ...[]string) {
		all = append(all, movedFilter{strings.Join(slices.Concat(parts...), "."), partitionAt})
	}
	for i, token := range template[:min(len(template), len(filter))] {
		if !hasTopic(token) {
			plainColumn := strings.Contains(token, "{") && !isPartition(token)
			if plainColumn && !isWildcard(filter[i]) {
				add(0, filter[:i], []string{"*"}, filter[i:]) // a new column before the topic
			}
			continue
		}
		if filter[i] == "*" && i+1 < len(filter) && !isWildcard(filter[i+1]) {
			add(i, filter[:i], filter[i+1:]) // no partition before the topic: the filter's token i was the partition
		}
		if i+1 < len(template) && !isWildcard(filter[len(filter)-1]) {
			add(0, filter, []string{">"}) // a new token after the topic
		}
		break
	}
	return all
}
