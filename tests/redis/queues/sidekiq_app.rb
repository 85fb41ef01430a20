# The Sidekiq worker and producer of queues_test.py. Usage: ruby sidekiq_app.rb worker|producer
require 'sidekiq/cli' if ARGV[0] == 'worker'
require 'sidekiq'

class RecordJob
  include Sidekiq::Job

  def perform(job)
    File.write('done', "#{job}\n", mode: 'a')
  end
end

Sidekiq.redis = {url: "redis://127.0.0.1:#{ENV.fetch('REDIS_PORT')}/0", timeout: 600}
Sidekiq.logger.level = Logger::WARN
Redis.silence_deprecations = true

# Sidekiq loads this file again to find the job class. ARGV is empty by then.
case ARGV.shift
when 'worker'
  Sidekiq::CLI.instance.parse(['--require', __FILE__, '--concurrency', '4'])
  Sidekiq::CLI.instance.run
when 'producer'
  $stdin.each_line { |line| RecordJob.perform_async(Integer(line)) }
end
