# frozen_string_literal: true

# The Sidekiq application whose jobs these directories contain. `ruby sidekiq_app.rb PREFIX` writes one copy of them.
require "corndogs/sidekiq"
require "sidekiq/api"

Corndogs::Sidekiq.install(redis: false, retry_for: 60)

DUE = Time.utc(2100)

class Succeeding
  include Sidekiq::Job
  sidekiq_options queue: "sidekiq"

  def perform(name) = File.write("finished", "#{name}\n", mode: "a")
end

class Failing
  include Sidekiq::Job
  sidekiq_options queue: "sidekiq", retry: 1
  sidekiq_retry_in { (DUE - Time.now).to_i }
  sidekiq_retries_exhausted { |job| File.write("finished", "#{job["args"][0]}:#{job["retry_count"]}\n", mode: "a") }

  def perform(_name) = raise(IOError, "no route", ["sidekiq_app.rb:1:in 'Failing#perform'"])
end

# Leaves a job that awaits its only retry, a scheduled job and a waiting one.
def write(prefix)
  jid = Failing.set(jid: "#{prefix}-sidekiq-retrying").perform_async("#{prefix}-retrying")
  worker = Sidekiq.configure_embed { |config| config.queues = ["sidekiq"] }
  worker.run
  Timeout.timeout(60) { sleep 0.05 until Sidekiq::RetrySet.new.any? { |job| job.jid == jid } }
  worker.stop
  Succeeding.perform_at(DUE, "#{prefix}-scheduled")
  Succeeding.set(queue: "sidekiq-later").perform_async("#{prefix}-waiting")
end

if $PROGRAM_NAME == __FILE__
  require "timeout"
  # Replaces the host name in the worker's name.
  ENV["DYNO"] = "example"
  write(ARGV.fetch(0))
end
