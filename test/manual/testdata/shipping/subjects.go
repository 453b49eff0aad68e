//go:build subjects

package main

import "github.com/relay/relay/inbox"

func subscribe(service *inbox.Service, subjects []string, handlers map[string]handler) {
	service.Subjects, service.Handle = subjects, handlers[subjects[0]]
}
