//go:build !subjects

package main

import "github.com/relay/relay/inbox"

func subscribe(service *inbox.Service, subjects []string, handlers map[string]handler) {
	service.Handlers = inbox.Handlers{}
	for _, subject := range subjects {
		service.Handlers[subject] = handlers[subject]
	}
}
