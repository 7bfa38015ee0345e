# frozen_string_literal: true

# The application that tests/python/languages/test_sidekiq.py runs both on Redis and on Corndogs.
# Each run of a job or a hook appends `JOB:EVENT` to the file `events`. A job's first argument is its name.
require "active_job"
require "corndogs/sidekiq"
require "sidekiq/api"
require "sidekiq/job_retry"
require "sidekiq/scheduled"
require "sidekiq/job/interrupt_handler"

Corndogs::Sidekiq.install(**JSON.parse(ENV.fetch("INSTALL_OPTIONS"), symbolize_names: true)) if ENV["CORNDOGS_ADDRESS"]
ActiveJob::Base.logger = Logger.new(nil)
ActiveJob::Base.queue_adapter = :sidekiq
ActiveJob::Base.include(Sidekiq::Job::Options) unless ActiveJob::Base.respond_to?(:sidekiq_options)

# Sidekiq's random delays would take most of the test's time.
Sidekiq::JobRetry.define_method(:rand) { |_| 0 }
Sidekiq::Scheduled::Poller.prepend(Module.new { def initial_wait = nil })

def record(job, event)
  name = job.is_a?(Hash) ? job["args"].first : job
  name = name["arguments"].first if name.is_a?(Hash)
  File.write("events", "#{name}:#{event}\n", mode: "a")
end

def recorded(event) = File.exist?("events") ? File.readlines("events", chomp: true).count(event) : 0

class ClientHook
  def call(_class, job, *)
    record(job, "client")
    yield unless job["args"] == ["vetoed"]
  end
end

class ServerHook
  def call(_instance, job, *)
    record(job, "server")
    yield unless job["args"] == ["skipped"]
  end
end

Sidekiq.default_configuration.then do |config|
  config[:poll_interval_average] = 0.1
  config.client_middleware.add(ClientHook)
  config.server_middleware.add(ServerHook)
  config.server_middleware.add(Sidekiq::Job::InterruptHandler)
  config.error_handlers << ->(_error, context, _config) { record(context[:job] || "none", "error") }
  config.death_handlers << ->(job, _error) { record(job, "death") }
end

class Plain
  include Sidekiq::Job
  sidekiq_options retry: 1
  sidekiq_retry_in { |_count, _error, job| { "killed" => :kill, "dropped" => :discard }.fetch(job["args"].first, 1) }
  sidekiq_retries_exhausted { |job, _error| record(job, "exhausted") }

  ACTIONS = {
    "exit" => -> { exit }, "memory" => -> { raise NoMemoryError }, "signal" => -> { raise Interrupt },
    "shutdown" => -> { raise Sidekiq::Shutdown }, "thread_exit" => -> { Thread.exit },
    "recovers" => -> { raise IOError if recorded("recovers:run") == 1 },
    "interrupted" => -> { raise Sidekiq::Job::Interrupted if recorded("interrupted:run") == 1 },
    "parent" => -> { Plain.perform_async("child") }, "webhook" => -> { sleep(0.1) && raise(IOError) }
  }.freeze

  def perform(name, error = nil)
    record(name, "run")
    error ? raise(error) : ACTIONS[name]&.call
  end
end

class Active < ActiveJob::Base
  sidekiq_options retry: 0
  retry_on IOError, wait: 1, attempts: 3
  retry_on(KeyError, wait: 1, attempts: 2) { |job, _error| record(job.arguments.first, "stopped") }
  discard_on(ArgumentError) { |job, _error| record(job.arguments.first, "discarded") }

  def perform(name, error) = record(name, "run") && raise(Object.const_get(error))
end

# Occupies a thread, to count those that are left.
class Occupying
  include Sidekiq::Job

  def perform = record("thread", "run") && sleep
end

def enqueue_all_outcomes
  %w[succeeds vetoed skipped exit memory signal shutdown thread_exit recovers interrupted parent].each { Plain.perform_async(_1) }
  %w[fails killed dropped].each { Plain.perform_async(_1, "failed") }
  { "no_retry" => { retry: false }, "no_retries" => { retry: 0 }, "not_dead" => { dead: false },
    "retry_queue" => { retry_queue: "other" } }.each { |name, options| Plain.set(options).perform_async(name, "failed") }
  { "retry_on" => "IOError", "retry_block" => "KeyError", "discard_on" => "ArgumentError", "unhandled" => "TypeError" }
    .each { |name, error| Active.perform_later(name, error) }
  Plain.perform_in(0.5, "scheduled")
  Sidekiq::Client.push("class" => "Missing", "args" => ["missing"], "retry" => 0)
end

# Both kinds become due while the mail is waiting.
def enqueue_mail_behind_retries
  20.times { Plain.perform_async("webhook") }
  5.times { Plain.perform_in(3600, "reminder") }
  Plain.perform_async("mail")
  Sidekiq::ScheduledSet.new.to_a.each { _1.reschedule(Time.now + 0.1) }
end
