// Package corndogs submits tasks to a Corndogs server, and works on them. It needs only the standard library.
//
// A definition names a task and the type of its arguments. It is a plain value, so a program that only submits imports no worker's code:
//
//	var SendMail = corndogs.NewTask[Mail]("send_mail", corndogs.Queue("mail"))
//
// A [Client] submits it, and a [Worker] runs its handler:
//
//	task, err := SendMail.Submit(ctx, client, Mail{Order: 7})
//
//	worker := corndogs.NewWorker(client)
//	SendMail.Handle(worker, func(ctx context.Context, mail Mail) error { … })
//	err := worker.RunUntilSignal(ctx)
//
// Arguments and results travel as JSON, so programs in other languages can submit the same tasks, or work on them. A handler may run twice
// for a task, since its process can die after the work; but only one result counts.
//
// Package corndogstest runs tasks in tests, with or without a server.
package corndogs
