# frozen_string_literal: true

# Sidekiq with default settings; it reads REDIS_URL itself. ops/drills/frameworks describes the protocol.
require "sidekiq"
require "sidekiq/api"

RETRY_SECONDS = 0.1

def record(event, detail)
  File.write(ENV.fetch("LEDGER"), "#{event} #{detail.to_s.split.join(" ")}\n", mode: "a")
end

class Work
  include Sidekiq::Job

  def perform(job)
    record("completed", job)
  end
end

def produce
  $stdin.each_line do |line|
    begin
      Work.perform_async(Integer(line))
    rescue StandardError => e
      record("error", e.inspect)
      sleep(RETRY_SECONDS)
      retry
    end
    record("acknowledged", line)
  end
end

sentinels = ENV.fetch("SENTINELS", "").split(",").map do |address|
  host, port = address.split(":")
  { host: host, port: Integer(port) }
end
unless sentinels.empty?
  redis = { url: "redis://mymaster", sentinels: sentinels, role: :master }
  Sidekiq.configure_client { |config| config.redis = redis }
  Sidekiq.configure_server { |config| config.redis = redis }
end

Sidekiq.configure_server do |config|
  config.error_handlers << ->(error, _context, _config = nil) { record("error", error.inspect) }
end

if $PROGRAM_NAME == __FILE__
  case ARGV[0]
  when "produce" then produce
  when "work" then exec("sidekiq", "--require", File.expand_path(__FILE__))
  when "inspect" then [*Sidekiq::Queue.new, *Sidekiq::RetrySet.new].each { |job| record("stored", job.args[0]) }
  end
end
