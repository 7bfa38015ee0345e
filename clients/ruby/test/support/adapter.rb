# frozen_string_literal: true

# The adapter for tests/clients and tests/applications: Sidekiq's own command, with the job `act`.
require "sidekiq/cli"
require "corndogs/sidekiq"

EVENTS = $stdout.dup.tap { |io| io.sync = true }
$stdout.reopen($stderr)
GO = Queue.new

def say(**fields) = EVENTS.write("#{JSON.generate(fields)}\n")

module Masking
  def call(...) = super.scrub.gsub(/password=\w+/, "password=***")
end

class Act
  include Sidekiq::Job
  # The contract expects a task's own limit to apply instead of Sidekiq's 25 retries.
  sidekiq_retry_in { Corndogs::Sidekiq.current_task.last_attempt? ? :kill : 1 }

  def perform(arguments)
    event("begun")
    arguments["steps"].map { |step| send("step_#{step["do"]}", step) }.last.tap { event("ended") }
  end

  private

  def task = Corndogs::Sidekiq.current_task
  def now = Corndogs::Sidekiq::Clock.now
  def event(name, **fields) = say(event: name, task: task.uuid, attempt: task.attempt, at: Time.now.to_f, **fields)
  def step_return(step) = step["value"]
  def step_return_long(step) = "x" * step["bytes"]
  def step_fail_first(step) = (raise "a first attempt" if task.attempt <= step["times"])
  def step_fail(step) = raise(step["text"])
  def step_log(step) = step.fetch("times", 1).times { |number| logger.info("#{step["text"]} #{number}") && Thread.pass }
  def step_block(_) = Thread.handle_interrupt(Sidekiq::Shutdown => :never) { GO.pop }
  def step_stay(step) = step_wait(step) { GO.pop }
  def step_child(step) = say(event: "child", pid: fork { sleep step["s"] })
  def step_spin(step) = (now + step["s"]).then { |deadline| nil while now < deadline }

  def step_log_record(step)
    case step["case"]
    when "suppressed" then logger.debug("hidden")
    when "masked" then Sidekiq::Context.with(password: "hunter2") { logger.info("signed in") }
    when "fields" then Sidekiq::Context.with(order: 4711, code: "card_expired") { logger.error("payment declined") }
    else Sidekiq::Context.with(value: Class.new { def to_s = nil }.new) { logger.info("odd value \xFF") }
    end
  end

  def step_wait(_)
    GO.pop
  rescue Sidekiq::Shutdown
    event("cancelled")
    yield if block_given?
  end

  def step_work(step)
    Thread.handle_interrupt(Sidekiq::Shutdown => :never) do
      event("start")
      Process.kill("KILL", Process.pid) if step["mode"] == "crash"
      deadline = now + ((step["first_s"] if task.failed_attempts.zero?) || step["s"])
      sleep 0.01 until (finished = now >= deadline) || (step["mode"] == "cooperative" && Thread.pending_interrupt?)
      event("stop", finished:)
    end
  end
end

# The contract's name is not a constant, and Sidekiq's jitter would delay its retries by ten seconds.
Corndogs::Sidekiq::Task.prepend(Module.new { def function = super.capitalize })
Sidekiq::JobRetry.define_method(:rand) { |_| 0 }
# The contract's proxy doesn't forward WhoAmI.
Corndogs::Sidekiq::Roles.define_singleton_method(:fetch) { |**| new([{ "roles" => ["operate"], "queues" => ["*"] }]) }

options = JSON.parse($stdin.gets)
say(id: options["id"], ok: nil)
Thread.new do
  $stdin.each_line { |line| GO.close && say(id: JSON.parse(line)["id"], ok: nil) }
  exit!
end

queues = { options["queue"] => 1, **options.fetch("queue_weights", {}) }.flat_map { |pair| ["-q", pair.join(",")] }
cli = Sidekiq::CLI.instance
cli.parse(["-r", __FILE__, "-c", options["concurrency"].to_s, "-t", options["grace_s"].to_s, *queues])
Corndogs::Sidekiq.install(redis: false, lease: options["lease_s"], prefetch: options["prefetch"] == "auto")
cli.config.logger.formatter.extend(Masking)
cli.config.on(:startup) { warn "started" }
cli.run(boot_app: false)
